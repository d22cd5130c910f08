/** Region outage drills: the start dialog, the running drill, and recent reports. */

import { useState } from "react"
import { apiPath, post, send } from "../../api"
import { duration, formatUtcTime, formatTime, ms, sentence, words } from "../../format"
import { useNow } from "../../live"
import { renderInlineCode, Collapsible } from "../../components/basics"
import { ActionButton, ConfirmDialog } from "../../components/Confirmation"
import { IfPermitted } from "../../session"
import type { Drill, Region, Regions } from "./types"

const LENGTHS_S = [10, 60, 600, 1800, 3600]
const PHASES = { preparing: "is starting", silent: "is running", returning: "is ending", ended: "has ended" }

export function DrillDialog({
  region,
  view,
  onClose,
}: {
  region: Region
  view: Regions
  onClose: () => void
}) {
  const [for_s, setFor] = useState(60)
  const { name } = region
  const start = async () => {
    await post(apiPath("regions", name, "drill"), { for_s })
    return `Starting the outage drill in ${name}`
  }
  return (
    <ConfirmDialog
      title={`Run an outage drill in ${name}`}
      button="Start drill"
      work={start}
      onClose={onClose}
    >
      <p>
        The drill simulates the loss of this region. Running writes finish, and then its nodes stop
        responding.
        {region.leads &&
          " The leader is in this region, so the cluster will pause for a few seconds to elect a new one."}{" "}
        The drill ends early if another region becomes unhealthy.
      </p>
      {view.answered_in === name && (
        <p className="note wait">
          The node that serves this page will also stop responding. To stop the drill early, open the console
          of a node in another region.
        </p>
      )}
      <div className="field">
        <label htmlFor="for">Duration</label>
        <select id="for" value={for_s} onChange={(event) => setFor(+event.target.value)}>
          {LENGTHS_S.map((length) => (
            <option key={length} value={length}>
              {duration(length * 1000)}
            </option>
          ))}
        </select>
      </div>
    </ConfirmDialog>
  )
}

/** Shows the running drill. `isHere` is true if the node that serves the page is in the drill's region. */
export function RunningDrill({ drill, isHere }: { drill: Drill; isHere: boolean }) {
  const now = useNow()
  const { region, phase, until } = drill
  const left_ms = phase === "silent" && until ? ms(until) - now : 0
  return (
    <div className="note wait line drill">
      <span>
        <strong role="status">
          The outage drill in {region} {PHASES[phase]}.
        </strong>{" "}
        {left_ms >= 1000 && `${duration(Math.round(left_ms / 1000) * 1000)} left. `}
        {drill.detail && renderInlineCode(sentence(drill.detail))}
      </span>
      {(phase === "preparing" || (phase === "silent" && !isHere)) && (
        <IfPermitted may="cluster:operate">
          <ActionButton
            done="Stopping the drill"
            work={() => send("DELETE", apiPath("regions", region, "drill"))}
          >
            Stop drill
          </ActionButton>
        </IfPermitted>
      )}
    </div>
  )
}

export function PastDrills({ view }: { view: Regions }) {
  const ended = view.drills.filter(({ phase }) => phase === "ended")
  if (!ended.length) return null
  return (
    <Collapsible title="Recent drills" open>
      <div className="across" tabIndex={0} role="group" aria-label="Recent drills">
        <table className="plain">
          <thead>
            <tr>
              <th>Time</th>
              <th>Region</th>
              <th>Outcome</th>
              <th>Cluster paused for</th>
              <th>Report</th>
            </tr>
          </thead>
          <tbody>
            {ended.map((drill) => (
              <tr key={drill.number}>
                <td>
                  <time title={`${formatUtcTime(drill.asked_at)}${drill.by && `, by ${drill.by}`}`}>
                    {formatTime(drill.asked_at)}
                  </time>
                </td>
                <td>{drill.region}</td>
                <td className={drill.not_as_before.length ? "bad" : ""}>{words(drill.outcome ?? "")}</td>
                <td>{drill.pause_s === null ? "–" : duration(drill.pause_s * 1000)}</td>
                <td className="report">{drill.detail && renderInlineCode(sentence(drill.detail))}</td>
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </Collapsible>
  )
}
