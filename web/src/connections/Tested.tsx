/** What each node says that has tried a connection. */

import { type ReactNode, useRef, useState } from "react"
import type { Problem } from "../api"
import { duration } from "../format"
import { coded, ProblemNote } from "../parts/basics"
import { If } from "../session"
import { allow, grouped, test, type Tried } from "./shapes"

export interface Testing {
  isBusy?: boolean
  nodes?: Tried[]
  problem?: Problem
}

/** Of a connection as it is saved. `run` may allow an address first. */
export function useTest(name: string) {
  const [state, setState] = useState<Testing & { name?: string }>({})
  const turn = useRef(0)
  const testing: Testing = state.name === name ? state : {}
  const run = async (allowed?: string) => {
    if (testing.isBusy) return
    const own = ++turn.current
    setState({ name, isBusy: true })
    try {
      if (allowed) await allow(name, { add: [allowed] })
      const nodes = await test(name)
      if (own === turn.current) setState({ name, nodes })
    } catch (error) {
      if (own === turn.current) setState({ name, problem: error as Problem })
    }
  }
  const forget = () => {
    turn.current++
    setState({})
  }
  return { testing, run, forget }
}

interface TestedProps extends Testing {
  /** The button that helps. */
  remedy: (failure: Tried) => ReactNode
}

export function Tested({ isBusy, nodes, problem, remedy }: TestedProps) {
  return (
    <div className="tested" role="status" aria-label="Result of the test">
      {isBusy && <em>Each node tries it…</em>}
      {nodes?.length === 0 && <span className="wait">No node that runs steps is up.</span>}
      <ProblemNote problem={problem} />
      <ul>
        {grouped(nodes ?? []).map((one) => (
          <li key={one.node}>
            <span className={`status is-${one.ok ? "completed" : "failed"}`}>
              <i aria-hidden="true" />
              {one.ok ? "Works" : "Fails"} from {one.nodes.join(", ")}
            </span>{" "}
            {coded(one.text)} {one.ok ? <small>{duration(one.ms)}</small> : remedy(one)}
          </li>
        ))}
      </ul>
    </div>
  )
}

/** Of a saved one; `onCorrect` opens its form. */
export function TestedAsSaved({ of, onCorrect }: { of: ReturnType<typeof useTest>; onCorrect?: () => void }) {
  const remedy = ({ allow, field }: Tried) =>
    allow ? (
      <If may="cluster:admin">
        <button type="button" onClick={() => void of.run(allow)}>
          Allow {allow}
        </button>
      </If>
    ) : (
      field &&
      onCorrect && (
        <button type="button" onClick={onCorrect}>
          Correct it…
        </button>
      )
    )
  return <Tested {...of.testing} remedy={remedy} />
}
