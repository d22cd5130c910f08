/** Hints for features that users search for in the palette, but that are not built-in steps. */

import { href } from "../../../route"
import { type Searchable, search } from "./search"

export interface SearchHint extends Searchable {
  /** The advice to show. `does` is left empty, so that only the keywords match. */
  how: string
  link?: { title: string; target: string }
}

const hint = (words: string, how: string, link?: SearchHint["link"]): SearchHint => ({
  name: "",
  words: words.split(", "),
  does: "",
  how,
  link,
})

const NEW_SCHEDULE = { title: "New schedule", target: href(["triggers"], { new: "1" }) }

const PACKAGES = { title: "Packages", target: href(["integrations"]) }

const HINTS = [
  hint(
    "webhook, web hook, hook, trigger, endpoint, incoming",
    "A web hook is no step: save the workflow, and let a schedule start it by a web hook, or by the trigger of a package.",
    NEW_SCHEDULE,
  ),
  hint(
    "cron, schedule, trigger, nightly, daily, weekly, hourly, interval, recurring, periodic",
    "To start at set times needs no step: save the workflow, and give it a schedule.",
    NEW_SCHEDULE,
  ),
  hint(
    "email, e mail, mail, smtp, gmail, slack, sms, telegram, notify, notification",
    "Mail and messages are sent by the steps of a package, or by an `http` step to your service.",
    PACKAGES,
  ),
  hint(
    "python, script, code, package, javascript",
    "Your own code is a Python function with `@step_type`, in a package or in a module that the nodes start with `--load`. It is then listed here.",
  ),
  hint(
    "database, sql, postgres, mysql, sqlite, redis, s3, ftp, ssh, kafka, rabbitmq, mqtt",
    "A database, a queue or a store of files is reached by the steps of a package, which an admin adds.",
    PACKAGES,
  ),
]

/** Return up to two hints whose keywords match. `hasPackage` omits the advice to add a package, as one has matched. */
export const hintsFor = (text: string, hasPackage = false) =>
  text.trim().length < 3
    ? []
    : search(HINTS, text, 31)
        .filter(({ link }) => !hasPackage || link !== PACKAGES)
        .slice(0, 2)
