/** The table of circuit breakers, and the buttons that override them. */

import { apiPath, post } from "../../api"
import { Empty, ProblemNote, renderInlineCode, StatusMark } from "../../components/basics"
import { ActionButton } from "../../components/Confirmation"
import { count, duration, ms, sentence } from "../../format"
import { useNow, useQuery } from "../../live"
import { usePermission } from "../../session"

interface Breaker {
  id: string
  tenant: string
  step_type: string
  destination: string
  state: "open" | "half_open" | "closed"
  since: string | null
  until: string | null
  forced: boolean
  by: string
  reason: string
  calls: number
  failures: number
  slow: number
  parked: number
}

export function Breakers() {
  const canForce = usePermission("executions:operate")
  const { data, error } = useQuery<{ breakers: Breaker[] }>("/v1/breakers")
  const now = useNow(1000)
  if (error) return <ProblemNote problem={error} />
  if (data && !data.breakers.length)
    return (
      <Empty title="No recent calls to external services">
        A circuit breaker opens when a service fails or is slow. Steps that call the service then wait until
        it recovers.
      </Empty>
    )
  return (
    <div className="scroll" tabIndex={0} role="group" aria-label="Circuit breakers">
      <table className="plain">
        <thead>
          <tr>
            <th>State</th>
            <th>Service</th>
            <th>Step type</th>
            <th>Calls</th>
            <th>Failed</th>
            <th>Slow</th>
            <th>Waiting steps</th>
            <th>Next probe</th>
            {canForce && <th>Override</th>}
          </tr>
        </thead>
        <tbody>
          {data?.breakers.map((breaker) => (
            <tr key={breaker.id}>
              <td>
                <StatusMark status={breaker.state} />{" "}
                {breaker.forced && <span className="tag">forced {breaker.by && `by ${breaker.by}`}</span>}
                {breaker.reason && (
                  <p className="hint breaker-reason">{renderInlineCode(sentence(breaker.reason))}</p>
                )}
              </td>
              <th scope="row">{breaker.destination || "–"}</th>
              <td>{breaker.step_type}</td>
              <td className="figure">{breaker.calls ? count(breaker.calls) : "–"}</td>
              <td className={`figure ${breaker.failures ? "bad" : ""}`}>
                {breaker.calls ? count(breaker.failures) : "–"}
              </td>
              <td className="figure">{breaker.calls ? count(breaker.slow) : "–"}</td>
              <td className="figure">{count(breaker.parked)}</td>
              <td className="figure">
                {breaker.until && !breaker.forced
                  ? `in ${duration(Math.max(0, ms(breaker.until) - now))}`
                  : "–"}
              </td>
              {canForce && (
                <td className="line">
                  <OverrideButtons breaker={breaker} />
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}

function OverrideButtons({ breaker }: { breaker: Breaker }) {
  const force = (state: string) => () => post(apiPath("breakers", breaker.id, "force"), { state })
  const service = breaker.destination || breaker.step_type
  if (breaker.forced)
    return (
      <ActionButton done="Override removed" work={force("auto")}>
        Remove override
      </ActionButton>
    )
  return (
    <>
      <ActionButton
        done="Circuit breaker forced open"
        work={force("open")}
        confirm={{
          title: "Force this circuit breaker open?",
          button: "Force open",
          children: <p>Steps that call {service} wait until you remove the override.</p>,
        }}
      >
        Force open…
      </ActionButton>
      <ActionButton
        done="Circuit breaker forced closed"
        work={force("closed")}
        confirm={{
          title: "Force this circuit breaker closed?",
          button: "Force closed",
          children: (
            <p>
              All waiting steps call {service} now, and use up their attempts if it still fails. The breaker
              stays closed until you remove the override.
            </p>
          ),
        }}
      >
        Force closed…
      </ActionButton>
    </>
  )
}
