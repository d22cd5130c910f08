/** Shows each node's result of a connection test. */

import { type ReactNode, useRef, useState } from "react"
import type { Problem } from "../api"
import { duration } from "../format"
import { renderInlineCode, ProblemNote } from "../components/basics"
import { IfPermitted } from "../session"
import { updateAllowlist, groupTestResults, testConnection, type ConnectionTestResult } from "./api"

export interface ConnectionTestState {
  isBusy?: boolean
  nodes?: ConnectionTestResult[]
  problem?: Problem
}

/** Test a saved connection. `run` optionally adds a host to the connection's allowlist first. */
export function useConnectionTest(name: string) {
  const [state, setState] = useState<ConnectionTestState & { name?: string }>({})
  const latestRun = useRef(0)
  const testing: ConnectionTestState = state.name === name ? state : {}
  const run = async (allowed?: string) => {
    if (testing.isBusy) return
    const thisRun = ++latestRun.current
    setState({ name, isBusy: true })
    try {
      if (allowed) await updateAllowlist(name, { add: [allowed] })
      const nodes = await testConnection(name)
      if (thisRun === latestRun.current) setState({ name, nodes })
    } catch (error) {
      if (thisRun === latestRun.current) setState({ name, problem: error as Problem })
    }
  }
  const forget = () => {
    latestRun.current++
    setState({})
  }
  return { testing, run, forget }
}

interface ConnectionTestResultsProps extends ConnectionTestState {
  /** Renders the button that fixes a failure. */
  remedy: (failure: ConnectionTestResult) => ReactNode
}

export function ConnectionTestResults({ isBusy, nodes, problem, remedy }: ConnectionTestResultsProps) {
  return (
    <div className="tested" role="status" aria-label="Test result">
      {isBusy && <em>Testing from each node…</em>}
      {nodes?.length === 0 && <span className="wait">No node is available to run the test.</span>}
      <ProblemNote problem={problem} />
      <ul>
        {groupTestResults(nodes ?? []).map((one) => (
          <li key={one.node}>
            <span className={`status is-${one.ok ? "completed" : "failed"}`}>
              <i aria-hidden="true" />
              {one.ok ? "Connected" : "Failed"} from {one.nodes.join(", ")}
            </span>{" "}
            {renderInlineCode(one.text)} {one.ok ? <small>{duration(one.ms)}</small> : remedy(one)}
          </li>
        ))}
      </ul>
    </div>
  )
}

/** Shows the test results of a saved connection. `onCorrect` opens its edit form. */
export function SavedConnectionTestResults({
  of,
  onCorrect,
}: {
  of: ReturnType<typeof useConnectionTest>
  onCorrect?: () => void
}) {
  const remedy = ({ allow, field }: ConnectionTestResult) =>
    allow ? (
      <IfPermitted may="cluster:admin">
        <button type="button" onClick={() => void of.run(allow)}>
          Allow {allow}
        </button>
      </IfPermitted>
    ) : (
      field &&
      onCorrect && (
        <button type="button" onClick={onCorrect}>
          Edit connection
        </button>
      )
    )
  return <ConnectionTestResults {...of.testing} remedy={remedy} />
}
