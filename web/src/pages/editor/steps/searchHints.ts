/** What people look for among the steps, and is done in another way here. */

import { href } from "../../../route"
import { type Searchable, search } from "./search"

export interface SearchHint extends Searchable {
  /** What to do. `does` stays empty: only its words find it. */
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

const NEW_SCHEDULE = { title: "New schedule", target: href(["schedules"], { new: "1" }) }

const PACKAGES = { title: "Packages", target: href(["packages"]) }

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

/** Those whose word is typed to its end, or nearly. `hasPackage`: steps of one were found, so none is to be added. */
export const hintsFor = (text: string, hasPackage = false) =>
  text.trim().length < 3
    ? []
    : search(HINTS, text, 31)
        .filter(({ link }) => !hasPackage || link !== PACKAGES)
        .slice(0, 2)
