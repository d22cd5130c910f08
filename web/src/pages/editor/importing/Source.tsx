/** What an imported step was in its file. */

import type { Json, WorkflowNode } from "../../../api"
import { Fold } from "../../../parts/basics"
import { JsonView } from "../../../parts/JsonView"

export const Source = ({ node: { _source, type } }: { node: WorkflowNode }) =>
  _source !== undefined && (
    <Fold title="The original" open={type === "fail"}>
      <JsonView value={_source as Json} name="The original" open={3} />
    </Fold>
  )
