/** Replaces the terminal commands in the node's messages with links to the pages that do the same. */

import { href } from "../route"

export interface Remedy {
  title: string
  target: string
}

/** Return the URL of the page that adds a missing resource, if there is one. */
export function pageThatAdds(kind: string, name: string, type?: string): string | undefined {
  if (kind === "secret") return href(["secrets"], { new: "1", name })
  if (kind === "connection") return href(["connections"], { new: "1", name, type })
  if (kind === "package") return href(["integrations"], { text: name.replace(/^thaiyyal-|==.*/g, "") })
  return kind === "schedule" || kind === "trigger" ? href(["triggers"]) : undefined
}

const COMMAND =
  /`thaiyyal-node (secrets set|connections set|integrations \w+)(?: '?([^`']*?)'?)?(?: --type (\S+))?`/

/** The phrases around a command, which is marked with a NUL character, and the text that replaces each. */
const PHRASES: [RegExp, string][] = [
  [/store it with \0/, "store it as a secret"],
  [/create one with \0/, "create one"],
  [/(?:; (?:create|set) it with|; an admin adds it with|: run) \0| \(\0\)/, ""],
  [/ ?\0 (?:(?:stores|creates) one|shows its status on each node)\.(?: Alternatively, .*)?/, ""],
]

/** Return a message without its command, and the link that replaces the command. */
export function splitRemedy(message: string): { message: string; remedy?: Remedy } {
  const [found, command, given = "", type] = COMMAND.exec(message) ?? []
  const marked = found ? message.replace(found, "\0") : ""
  const phrase = PHRASES.find(([pattern]) => pattern.test(marked))
  if (!phrase) return { message }
  const name = given === "NAME" ? "" : given
  const [kind, title] =
    command === "secrets set"
      ? ["secret", "Create secret"]
      : command === "connections set"
        ? ["connection", "Create connection"]
        : ["package", "Open integrations"]
  return { message: marked.replace(...phrase), remedy: { title, target: pageThatAdds(kind, name, type)! } }
}
