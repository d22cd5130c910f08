/** Displays the outcomes of scheduled times, and the reasons that the node gives for them. */

import { count } from "../../../format"
import { Linked, renderInlineCode } from "../../../components/basics"
import { readerTime } from "./dates"
import { type Outcome, OUTCOME_LABELS } from "./types"

export const OutcomeBadge = ({ outcome }: { outcome: Outcome }) => (
  <span className={`status is-${outcome}`}>
    <i aria-hidden="true" />
    {OUTCOME_LABELS[outcome]}
  </span>
)

/** Format counts by outcome, such as "22 completed, 1 failed". */
export const formatOutcomeCounts = (counts: [Outcome, number][]) =>
  counts.map(([outcome, number]) => `${count(number)} ${OUTCOME_LABELS[outcome]}`).join(", ")

const TIME = /\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ/g

/** Shows a reason from the log, with its timestamps converted to the reader's time zone. */
export const Reason = ({ text }: { text: string }) =>
  renderInlineCode(text.replace(TIME, (time) => readerTime(time))).map((part, place) =>
    typeof part === "string" ? <Linked key={place} text={part} /> : part,
  )
