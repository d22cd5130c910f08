/** The banner that every user sees on every page while a restored or recovered cluster is paused. */

import { useQuery } from "../../live"

const REFRESH_MS = 10_000

export function PauseAlarm() {
  const { data } = useQuery<{ paused: { name: string }[] }>("/v1/cluster/pause", { gap_ms: REFRESH_MS })
  if (!data?.paused.length) return null
  const names = data.paused.map(({ name }) => name).join(", ")
  return (
    <p className="alarm" role="alert">
      <span>
        <strong>The cluster is paused after a restore or recovery</strong>
        {names !== "default" && ` (partitions: ${names})`}. No step, timer or trigger runs until an admin runs{" "}
        <code>thaiyyal-node cluster resume</code>.
      </span>
    </p>
  )
}
