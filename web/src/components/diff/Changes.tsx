/** Shows the fields that differ between two definitions, or the lines that differ between two texts. */

import { brief } from "../../format"
import { More } from "../basics"
import type { DefinitionDiff } from "./definitionDiff"
import { type DiffLine, lineDifference } from "./lineDiff"

const CHANGES_MAX = 500

export const ClassificationChanges = ({
  classificationChanges,
}: Pick<DefinitionDiff, "classificationChanges">) =>
  classificationChanges.length > 0 && (
    <div
      className={`note ${classificationChanges[0].letsGo ? "bad" : "wait"}`}
      role="group"
      aria-label="Data classification changes"
    >
      <strong>This changes which personal data is masked, searchable and erasable.</strong>
      <ul>
        {classificationChanges.slice(0, CHANGES_MAX).map(({ what, before, after, letsGo }) => (
          <li key={what} className={letsGo ? "" : "wait"}>
            {before === after
              ? `${what} is none, but the step has changed`
              : `${what}: ${before || "not set"} → ${after || "not set"}`}
            {letsGo && <b>. The value will not be masked or erased.</b>}
          </li>
        ))}
      </ul>
      <More left={classificationChanges.length - CHANGES_MAX} of="change" />
    </div>
  )

export function Changes({
  of: { changes, classificationChanges, files },
}: {
  of: Pick<DefinitionDiff, "changes" | "classificationChanges"> & Partial<DefinitionDiff>
}) {
  return (
    <>
      <ClassificationChanges classificationChanges={classificationChanges} />
      {files?.map(({ name, before, after }) => (
        <TextChanges key={name} name={name} before={before} after={after} />
      ))}
      <table className="plain">
        <tbody>
          {changes.slice(0, CHANGES_MAX).map((change) => (
            <tr key={`${change.step} ${change.field}`}>
              <th scope="row">{change.step || "workflow"}</th>
              <td className="mono">{change.field}</td>
              <td className="mono before">{brief(change.before, 300)}</td>
              <td className="mono after">{brief(change.after, 300)}</td>
            </tr>
          ))}
        </tbody>
      </table>
      <More left={changes.length - CHANGES_MAX} of="change" />
    </>
  )
}

const LINE_STYLES: Record<DiffLine["kind"], [sign: string, look: string, label: string]> = {
  same: [" ", "", ""],
  removed: ["-", "before", "removed: "],
  added: ["+", "after", "added: "],
}

/** Shows a line-by-line diff, with long unchanged sections collapsed. */
export function TextChanges({ name, before, after }: { name?: string; before: string; after: string }) {
  return (
    <pre
      className="command lines"
      tabIndex={0}
      role="region"
      aria-label={name ? `Changed lines of ${name}` : "Changed lines"}
    >
      {name && <b>{`${name}\n`}</b>}
      {lineDifference(before, after).map((line, index) => {
        if ("left" in line) return <i key={index}>{`… ${line.left} unchanged lines\n`}</i>
        const [sign, className, screenReaderText] = LINE_STYLES[line.kind]
        return (
          <span key={index} className={className}>
            <span aria-hidden="true">{sign} </span>
            {screenReaderText && <span className="unseen">{screenReaderText}</span>}
            {`${line.text}\n`}
          </span>
        )
      })}
    </pre>
  )
}
