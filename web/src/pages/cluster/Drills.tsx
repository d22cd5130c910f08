/** Region outage drills: the start dialog, the running drill, and recent reports. */

import { useState } from "react"
import { apiPath, post, send } from "../../api"
import { duration, formatUtcTime, formatTime, ms, sentence, words } from "../../format"
import { useNow } from "../../live"
import { runWithToast, renderInlineCode, Dialog, Collapsible } from "../../components/basics"
import { Form } from "../../components/Form"
import { IfPermitted } from "../../session"
import type { Drill, Region, Regions } from "./types"

const LENGTHS_S = [10, 60, 600, 1800, 3600]
const PHASES = { preparing: "is being prepared", silent: "runs", returning: "is ending", ended: "has ended" }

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
    return `The drill of ${name} is being prepared`
  }
  return (
    <Dialog title={`Drill ${name}`} onClose={onClose}>
      <Form work={start} onDone={onClose}>
        <p>
          Its writes end, then all its nodes fall silent, as if it were lost.
          {region.leads && " It leads: for some seconds nobody will decide."} The drill ends early if another
          region falters.
        </p>
        {view.answered_in === name && (
          <p className="note wait">
            The node that serves this page falls silent too. To end the drill before its time, open the
            console of a node in another region.
          </p>
        )}
        <div className="field">
          <label htmlFor="for">Silent for</label>
          <select id="for" value={for_s} onChange={(event) => setFor(+event.target.value)}>
            {LENGTHS_S.map((length) => (
              <option key={length} value={length}>
                {duration(length * 1000)}
              </option>
            ))}
          </select>
        </div>
        <footer>
          <button className="danger">Begin the drill</button>
        </footer>
      </Form>
    </Dialog>
  )
}

/** Shows the running drill. `isHere` is true if the node that serves the page is in the drill's region. */
export function RunningDrill({
  drill,
  isHere,
  onDone,
}: {
  drill: Drill
  isHere: boolean
  onDone: () => void
}) {
  const now = useNow()
  const { region, phase, until } = drill
  const end = () =>
    void runWithToast("The drill ends", () => send("DELETE", apiPath("regions", region, "drill"))).then(
      onDone,
    )
  const left_ms = phase === "silent" && until ? ms(until) - now : 0
  return (
    <div className="note wait line drill">
      <span>
        <strong role="status">
          The drill of {region} {PHASES[phase]}.
        </strong>{" "}
        {left_ms >= 1000 && `${duration(Math.round(left_ms / 1000) * 1000)} left. `}
        {drill.detail && renderInlineCode(sentence(drill.detail))}
      </span>
      {(phase === "preparing" || (phase === "silent" && !isHere)) && (
        <IfPermitted may="cluster:operate">
          <button onClick={end}>End the drill</button>
        </IfPermitted>
      )}
    </div>
  )
}

export function PastDrills({ view }: { view: Regions }) {
  const ended = view.drills.filter(({ phase }) => phase === "ended")
  if (!ended.length) return null
  return (
    <Collapsible title="Last drills" open>
      <div className="across" tabIndex={0} role="group" aria-label="Last drills">
        <table className="plain">
          <thead>
            <tr>
              <th>When</th>
              <th>Region</th>
              <th>Outcome</th>
              <th>Nobody decided for</th>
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
