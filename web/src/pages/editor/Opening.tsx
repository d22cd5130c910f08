/** What the editor is opened with: a registered workflow, what an execution has run, an example, or nothing; and
 * the draft of it that goes on. */

import { ReactFlowProvider } from "@xyflow/react"
import { useMemo } from "react"
import { at, type Definition, type Workflow } from "../../api"
import { useDesk } from "../../drafts/desk"
import { useQuery } from "../../live"
import { ProblemNote } from "../../parts/basics"
import { NEW, useAddress, useFound } from "./drafts/opening"
import type { Beginning } from "./drafts/useStory"
import { Editor } from "./Editor"
import { asDrawn } from "./running/useRuns"
import { exampleNamed } from "./steps/examples"
import "./page.css"

export default function Opening({ id }: { id?: string }) {
  const { query, visit, name } = useAddress()
  const { owner } = useDesk().shelf
  return <Visit key={`${owner} ${visit}`} id={id} query={query} onDraft={name} />
}

interface VisitProps {
  id: string | undefined
  query: URLSearchParams
  onDraft: (id: string) => void
}

function Visit({ id, query, onDraft }: VisitProps) {
  const [version, execution, example] = ["version", "execution", "example"].map((name) => query.get(name))
  const registered = useQuery<Workflow>(
    id ? `${at("workflows", id)}${version ? `?version=${version}` : ""}` : null,
    { live: false },
  )
  const ran = useQuery<{ workflow: Definition }>(
    execution && !id ? at("executions", execution, "definition") : null,
    { live: false },
  )
  const beginning = useMemo((): Beginning | undefined => {
    if (ran.data) return { name: `execution ${execution}`, definition: asDrawn(ran.data.workflow) }
    const definition = example ? exampleNamed(example) : undefined
    return definition && { name: `example ${example}`, definition }
  }, [ran.data, execution, example])
  const found = useFound(useDesk(), {
    draft: example ? NEW : query.get("draft"),
    workflow_id: id,
    version,
    origin: execution && !id ? `execution ${execution}` : undefined,
  })
  const problem = registered.error ?? ran.error
  const isMissing = id ? !registered.data : execution && !ran.data
  const isLeftOver = problem?.status === 404 && found?.copy // a draft outlives what it was begun from
  if (!found || found.problem || (isMissing && !isLeftOver))
    return <ProblemNote problem={found?.problem ?? (found && problem)} />
  return (
    <ReactFlowProvider>
      <Editor latest={registered.data} beginning={beginning} copy={found.copy} onDraft={onDraft} />
    </ReactFlowProvider>
  )
}
