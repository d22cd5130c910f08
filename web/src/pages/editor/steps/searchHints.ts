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

const HINTS = [
  hint(
    "webhook, hook, trigger, endpoint, incoming",
    "To start this workflow from a webhook, save it and select Add trigger.",
    { title: "Create webhook", target: href(["triggers"], { new: "webhook" }) },
  ),
  hint(
    "cron, schedule, trigger, nightly, daily, weekly, hourly, interval, recurring, periodic",
    "To run this workflow on a schedule, save it and select Add trigger.",
    { title: "Create schedule", target: href(["triggers"], { new: "1" }) },
  ),
  hint(
    "sms, telegram, discord, whatsapp",
    "To use a service that has no integration, call its API from an `http` step.",
  ),
  hint(
    "python, code, package, plugin, integration",
    "To run your own Python code, upload it as an integration. Its steps then appear here.",
    { title: "Browse integrations", target: href(["integrations"]) },
  ),
]

/** Return up to two hints whose keywords match. */
export const hintsFor = (text: string) => (text.trim().length < 3 ? [] : search(HINTS, text, 31).slice(0, 2))
