/** What the editor is opened with: a registered workflow, what an execution has run, an example, or nothing; and
 * the draft of it that goes on. */

import { ReactFlowProvider } from "@xyflow/react"
import { useEffect, useMemo } from "react"
import { at, type Definition, type Execution, type Workflow } from "../../api"
import { useDesk } from "../../drafts/desk"
import { useQuery } from "../../live"
import { ProblemNote } from "../../parts/basics"
import { versionAt } from "../../releases/labels"
import { go } from "../../route"
import { meansTheSame } from "./drafts/merge"
import { NEW, useAddress, useFound } from "./drafts/opening"
import type { Beginning } from "./drafts/useStory"
import { Editor } from "./Editor"
import { drawingOfTrial } from "./running/ran"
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
  const registered = useQuery<Workflow>(id ? versionAt(id, version) : null, { live: false })
  const ran = useQuery<{ workflow: Definition }>(
    execution && !(id && query.has("draft")) ? at("executions", execution, "definition") : null,
    { live: false },
  )
  const mayBeTrial = !id && !!ran.data?.workflow._trial
  const tried = useQuery<Execution>(mayBeTrial ? at("executions", execution!) : null, { live: false })
  const beginning = useMemo((): Beginning | undefined => {
    if (ran.data && !id) {
      const { workflow } = ran.data
      const drawn = tried.data && drawingOfTrial(workflow, tried.data.tags)
      return { name: `execution ${execution}`, definition: drawn ?? workflow }
    }
    const definition = example ? exampleNamed(example) : undefined
    return definition && { name: `example ${example}`, definition }
  }, [ran.data, tried.data, id, execution, example])
  // The version that has run was deleted, and its number may be another one's.
  const isGone =
    !!id &&
    !!ran.data &&
    (registered.data
      ? !meansTheSame(registered.data.workflow!, ran.data.workflow)
      : registered.error?.status === 404)
  useEffect(() => {
    if (isGone) go(["editor"], { execution: execution! }, { replace: true })
  }, [isGone, execution])
  const found = useFound(useDesk(), {
    draft: example ? NEW : query.get("draft"),
    workflow_id: id,
    version,
    origin: execution && !id ? `execution ${execution}` : undefined,
  })
  const problem = id ? registered.error : (ran.error ?? tried.error)
  const isMissing = id ? !registered.data : execution && (!ran.data || (mayBeTrial && !tried.data))
  if (isGone || (id && execution && !query.has("draft") && !ran.data && !ran.error)) return null
  const isLeftOver = problem?.status === 404 && found?.copy // a draft outlives what it was begun from
  if (!found || found.problem || (isMissing && !isLeftOver))
    return <ProblemNote problem={found?.problem ?? (found && problem)} />
  return (
    <ReactFlowProvider>
      <Editor latest={registered.data} beginning={beginning} copy={found.copy} onDraft={onDraft} />
    </ReactFlowProvider>
  )
}
