/** What people look for among the steps, and is done in another way here. */

import { href } from "../../../route"
import { type Findable, search } from "./search"

export interface Way extends Findable {
  /** What to do. `does` stays empty: only its words find it. */
  how: string
  link?: { title: string; target: string }
}

const way = (words: string, how: string, link?: Way["link"]): Way => ({
  name: "",
  words: words.split(", "),
  does: "",
  how,
  link,
})

const NEW_SCHEDULE = { title: "New schedule", target: href(["schedules"], { new: "1" }) }

const WAYS = [
  way(
    "webhook, web hook, hook, trigger, endpoint, incoming",
    "A web hook is no step: save the workflow, and let a schedule start it by a web hook.",
    NEW_SCHEDULE,
  ),
  way(
    "cron, schedule, trigger, nightly, daily, weekly, hourly, interval, recurring, periodic",
    "To start at set times needs no step: save the workflow, and give it a schedule.",
    NEW_SCHEDULE,
  ),
  way(
    "email, e mail, mail, smtp, gmail, slack, sms, telegram, notify, notification",
    "Mail and messages are sent by an `http` step to your service, with its key as `{{ secrets.NAME }}`, or by a step in Python.",
  ),
  way(
    "python, script, code, package, javascript",
    "Your own code is a Python function with `@step_type`, in a module that the nodes start with `--load`. It is then listed here.",
  ),
  way(
    "database, sql, postgres, mysql, sqlite, redis, s3, ftp",
    "A database or a store of files is reached by a step in Python, or by `http` where it has an API.",
  ),
]

/** Those whose word is typed to its end, or nearly. */
export const waysFor = (text: string) => (text.trim().length < 3 ? [] : search(WAYS, text, 31).slice(0, 2))
