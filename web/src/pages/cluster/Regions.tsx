/** Shows the latency between regions and whether the cluster survives losing one, and lets operators drain a region. */

import { type ReactNode, useState } from "react"
import { apiPath, post } from "../../api"
import { count, sentence } from "../../format"
import { renderInlineCode, StatusMark } from "../../components/basics"
import { ActionButton } from "../../components/Confirmation"
import { IfPermitted } from "../../session"
import { DrillDialog } from "./Drills"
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

export function RegionTable({ view }: { view: Regions }) {
  const { regions, survives_any_loss: survives } = view
  const others = regions.length > 1 ? regions : []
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
  /** The cards of the region's nodes. */
  children: ReactNode
}

export function RegionSection({ name, view, children }: RegionSectionProps) {
  const [isDrilling, setDrilling] = useState(false)
  const region = view.regions.find((each) => each.name === name)
  const drain = region?.drain
  const setDrain = (on: boolean) => post(apiPath("regions", name, "drain"), { on })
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
                <ActionButton key="undrain" done={`Stopped draining ${name}`} work={() => setDrain(false)}>
                  Stop draining
                </ActionButton>
              ) : (
                <ActionButton
                  key="drain"
                  done={`Draining ${name}`}
                  work={() => setDrain(true)}
                  confirm={{
                    title: `Drain ${name}`,
                    button: "Drain",
                    isSafe: true,
                    children: (
                      <p>
                        {region?.leads && "The leader moves to another region. "}
                        Running tasks in {name} finish, and new tasks go to other regions. Steps that can run
                        only in this region wait until you stop draining it.
                      </p>
                    ),
                  }}
                >
                  Drain region…
                </ActionButton>
              )}
            </IfPermitted>
            {!runningDrill(view) && (
              <IfPermitted may="cluster:admin">
                <button onClick={() => setDrilling(true)}>Run outage drill…</button>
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
      {region && isDrilling && <DrillDialog region={region} view={view} onClose={() => setDrilling(false)} />}
    </section>
  )
}
