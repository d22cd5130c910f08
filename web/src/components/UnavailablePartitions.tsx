/** Warns that a view of the whole cluster lacks the partitions that did not respond. */

export interface PartialView {
  unavailable_partitions?: string[]
}

export const UnavailablePartitions = ({ of }: { of: PartialView | undefined }) =>
  of?.unavailable_partitions && (
    <p className="note wait" role="status">
      <b>This view is incomplete.</b> These partitions did not respond: {of.unavailable_partitions.join(", ")}
      . To find the cause, run <code>thaiyyal-node doctor</code>.
    </p>
  )
