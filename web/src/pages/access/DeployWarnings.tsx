/** Shows the node's warnings about a token or grant that can deploy code without the sandbox. */

export function DeployWarnings({ notes }: { notes: string[] }) {
  return notes.map((note) => (
    <p key={note} role="alert">
      <strong>Warning:</strong> {note.replaceAll("`", "")}.
    </p>
  ))
}
