/** What the editor is opened with: a registered workflow, what an execution has run, an example, or nothing. */

import { ReactFlowProvider } from "@xyflow/react"
import { useMemo } from "react"
import { at, type Definition, type Workflow } from "../../api"
import { useQuery } from "../../live"
import { ProblemNote } from "../../parts/basics"
import { useRoute } from "../../route"
import type { Beginning } from "./drafts/useStory"
import { Editor } from "./Editor"
import { asDrawn } from "./running/useRuns"
import { exampleNamed } from "./steps/examples"
import "./page.css"

export default function Opening({ id }: { id?: string }) {
  const { query } = useRoute()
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
  if (id ? !registered.data : execution && !ran.data)
    return <ProblemNote problem={registered.error ?? ran.error} />
  return (
    <ReactFlowProvider key={`${version} ${execution} ${beginning?.name}`}>
      <Editor latest={registered.data} isLatest={!version} beginning={beginning} />
    </ReactFlowProvider>
  )
}
