/**
 * Loads the editor's initial workflow, and the draft to resume if there is one.
 *
 * The workflow is a registered version, the definition of an execution, an example, or empty.
 */

import { ReactFlowProvider } from "@xyflow/react"
import { useEffect, useMemo } from "react"
import { apiPath, type Definition, type Execution, type Workflow } from "../../api"
import { functionStepOf } from "../../code/source"
import { useDraftServices } from "../../drafts/userDrafts"
import { useQuery } from "../../live"
import { ProblemNote } from "../../components/basics"
import { versionUrl } from "../../releases/labels"
import { go } from "../../route"
import { areEquivalent } from "./drafts/merge"
import { NEW_DRAFT, useEditorUrl, useDraftLookup } from "./drafts/draftLookup"
import type { InitialWorkflow } from "./drafts/useDraftHistory"
import { CodeWorkflow } from "./CodeWorkflow"
import { Editor } from "./Editor"
import { sourceOfTestRun } from "./test-runs/testRunSource"
import { exampleNamed } from "./steps/examples"
import "./page.css"

export default function EditorLoader({ id }: { id?: string }) {
  const { query, visit, name } = useEditorUrl()
  const { owner } = useDraftServices().localStore
  return <EditorSession key={`${owner} ${visit}`} id={id} query={query} onDraft={name} />
}

interface EditorSessionProps {
  id: string | undefined
  query: URLSearchParams
  onDraft: (id: string) => void
}

function EditorSession({ id, query, onDraft }: EditorSessionProps) {
  const [version, execution, example] = ["version", "execution", "example"].map((name) => query.get(name))
  const registered = useQuery<Workflow>(id ? versionUrl(id, version) : null, { live: false })
  const executed = useQuery<{ workflow: Definition }>(
    execution && !(id && query.has("draft")) ? apiPath("executions", execution, "definition") : null,
    { live: false },
  )
  const mayBeTestRun = !id && !!executed.data?.workflow._trial
  const testRun = useQuery<Execution>(mayBeTestRun ? apiPath("executions", execution!) : null, {
    live: false,
  })
  const beginning = useMemo((): InitialWorkflow | undefined => {
    if (executed.data && !id) {
      const { workflow } = executed.data
      const testRunSource = testRun.data && sourceOfTestRun(workflow, testRun.data.tags)
      return { name: `execution ${execution}`, definition: testRunSource ?? workflow }
    }
    const definition = example ? exampleNamed(example) : undefined
    return definition && { name: `example ${example}`, definition }
  }, [executed.data, testRun.data, id, execution, example])
  // The executed version may have been deleted, and its number reused by another version.
  const isVersionDeleted =
    !!id &&
    !!executed.data &&
    (registered.data
      ? !areEquivalent(registered.data.workflow!, executed.data.workflow)
      : registered.error?.status === 404)
  useEffect(() => {
    if (isVersionDeleted) go(["editor"], { execution: execution! }, { replace: true })
  }, [isVersionDeleted, execution])
  const found = useDraftLookup(useDraftServices(), {
    draft: example ? NEW_DRAFT : query.get("draft"),
    workflow_id: id,
    version,
    origin: execution && !id ? `execution ${execution}` : undefined,
  })
  const problem = id ? registered.error : (executed.error ?? testRun.error)
  const isMissing = id ? !registered.data : execution && (!executed.data || (mayBeTestRun && !testRun.data))
  if (isVersionDeleted || (id && execution && !query.has("draft") && !executed.data && !executed.error))
    return null
  const isOrphanedDraft = problem?.status === 404 && found?.copy // a draft outlives its source
  if (!found || found.problem || (isMissing && !isOrphanedDraft))
    return <ProblemNote problem={found?.problem ?? (found && problem)} />
  const opened = registered.data?.workflow ?? beginning?.definition
  if (opened && functionStepOf(opened)) return <CodeWorkflow id={id} definition={opened} />
  return (
    <ReactFlowProvider>
      <Editor latest={registered.data} beginning={beginning} copy={found.copy} onDraft={onDraft} />
    </ReactFlowProvider>
  )
}
