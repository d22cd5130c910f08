/** Shows the part of the original file that an imported step was converted from. */

import type { Json, WorkflowNode } from "../../../api"
import { Collapsible } from "../../../components/basics"
import { JsonView } from "../../../components/JsonView"

export const ImportedSource = ({ node: { _source, type } }: { node: WorkflowNode }) =>
  _source !== undefined && (
    <Collapsible title="Original source" open={type === "fail"}>
      <JsonView value={_source as Json} name="Original source" open={3} />
    </Collapsible>
  )
