/** Shows the latency between regions and whether the cluster survives losing one, and lets operators drain a region. */

import { type ReactNode, useState } from "react"
import { apiPath, post } from "../../api"
import { count, sentence } from "../../format"
import { runWithToast, renderInlineCode, Dialog, StatusMark } from "../../components/basics"
import { Form } from "../../components/Form"
import { IfPermitted } from "../../session"
import { DrillDialog, RunningDrill } from "./Drills"
import { milliseconds, type Region, regionName, type Regions, runningDrill } from "./types"

const formatUpCount = (up: number | null, all: number | null) =>
  all === null ? "?" : up === all ? `${all}` : `${up} of ${all}`

function voters(region: Region) {
  const { voters, witnesses } = region
  const also = voters === 1 ? "witness" : `${witnesses} witness${witnesses === 1 ? "" : "es"}`
  return formatUpCount(region.voters_up, voters) + (witnesses ? ` (${also})` : "")
}

function roundTrip(from: Region, other: Region) {
  const trip = from.round_trips.find(({ to }) => to === other.name)
  return from === other ? "–" : trip ? milliseconds(trip.ms) : "?"
}

const rate = (per_s: number) => count(per_s < 10 ? +per_s.toFixed(1) : Math.round(per_s))

export function RegionTable({ view, onDone }: { view: Regions; onDone: () => void }) {
  const { regions, survives_any_loss: survives } = view
  const others = regions.length > 1 ? regions : []
  const drill = runningDrill(view)
  return (
    <section className="regions" aria-label="Regions">
      <p className={`survival status is-${survives ? "up" : survives === null ? "down" : "suspect"}`}>
        <i aria-hidden="true" />
        <span>
          <strong>{view.verdict.replace(/^./, (first) => first.toUpperCase())}</strong>
          {view.commit_ms !== null && ` · commit latency ${milliseconds(view.commit_ms)}`}
        </span>
      </p>
      {[...view.missing, ...view.warnings].map((text) => (
        <p key={text} className="note wait">
          {renderInlineCode(text)}
        </p>
      ))}
      {view.plans.map((text) => (
        <p key={text} className="note">
          Planned: {renderInlineCode(text)}
        </p>
      ))}
      {drill && <RunningDrill drill={drill} isHere={view.answered_in === drill.region} onDone={onDone} />}
      <div className="across" tabIndex={0} role="group" aria-label="Regions and round-trip times">
        <table className="plain">
          <thead>
            <tr>
              <th>Region</th>
              <th>Nodes</th>
              <th>Voters</th>
              <th>Leader</th>
              <th>Tasks/s</th>
              {others.map(({ name }) => (
                <th key={name} title={`Round trip to ${regionName(name)}`}>
                  Latency to {regionName(name)}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {regions.map((region) => (
              <tr key={region.name}>
                <th scope="row">{regionName(region.name)}</th>
                <td>{formatUpCount(region.nodes_up, region.nodes)}</td>
                <td>{voters(region)}</td>
                <td>{region.leads && "yes"}</td>
                <td>{region.tasks_per_s === null ? "?" : rate(region.tasks_per_s)}</td>
                {others.map((other) => (
                  <td key={other.name}>{roundTrip(region, other)}</td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </section>
  )
}

interface RegionSectionProps {
  name: string
  view: Regions
  onDone: () => void
  /** The cards of the region's nodes. */
  children: ReactNode
}

export function RegionSection({ name, view, onDone, children }: RegionSectionProps) {
  const [dialog, setDialog] = useState<"drain" | "drill">()
  const region = view.regions.find((each) => each.name === name)
  const drain = region?.drain
  const undrain = () =>
    void runWithToast(`Stopped draining ${name}`, () =>
      post(apiPath("regions", name, "drain"), { on: false }),
    ).then(onDone)
  const close = () => {
    setDialog(undefined)
    onDone()
  }
  return (
    <section className="region" aria-label={`Region ${regionName(name)}`}>
      <header className="line">
        <h2>{regionName(name)}</h2>
        {region && <StatusMark status={region.status} />}
        {region?.leads && <span className="tag current">leader</span>}
        {region?.home && (
          <span className="tag" title="The preferred region for the leader">
            home
          </span>
        )}
        {drain && <span className="tag">{drain.drained ? "drained" : "draining"}</span>}
        {name && view.leader_id && (
          <span className="line doings">
            <IfPermitted may="cluster:operate">
              {drain ? (
                <button onClick={undrain}>Stop draining</button>
              ) : (
                <button onClick={() => setDialog("drain")}>Drain region…</button>
              )}
            </IfPermitted>
            {!runningDrill(view) && (
              <IfPermitted may="cluster:admin">
                <button onClick={() => setDialog("drill")}>Run outage drill…</button>
              </IfPermitted>
            )}
          </span>
        )}
      </header>
      {drain?.detail && <p className="hint">{renderInlineCode(sentence(drain.detail))}</p>}
      {!name && (
        <p className="hint">
          {renderInlineCode(
            "Nodes without a region count as one extra region. To assign a region, restart them one at a time with `--region`.",
          )}
        </p>
      )}
      {children}
      {region && dialog === "drain" && <DrainDialog region={region} onClose={close} />}
      {region && dialog === "drill" && <DrillDialog region={region} view={view} onClose={close} />}
    </section>
  )
}

function DrainDialog({ region: { name, leads }, onClose }: { region: Region; onClose: () => void }) {
  const drain = async () => {
    await post(apiPath("regions", name, "drain"), { on: true })
    return `Draining ${name}`
  }
  return (
    <Dialog title={`Drain ${name}`} onClose={onClose}>
      <Form work={drain} onDone={onClose}>
        <p>
          {leads && "The leader moves to another region. "}
          Running tasks in {name} finish, and new tasks go to other regions. Steps that can run only in this
          region wait until you stop draining it.
        </p>
        <footer>
          <button className="primary">Drain</button>
        </footer>
      </Form>
    </Dialog>
  )
}
