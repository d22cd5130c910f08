/** The example workflows. Each one runs with its `_samples` on a node with the default configuration. */

import type { Definition } from "../../../../api"
import loop from "./loop.json"
import order from "./order.json"
import refund from "./refund.json"
import report from "./report.json"
import waiting from "./waiting.json"

export const EXAMPLES = { order, report, loop, refund, waiting }

/** Return an example with an ID, under which its executions are listed. */
export const exampleNamed = (name: string) =>
  Object.hasOwn(EXAMPLES, name)
    ? ({
        workflow_id: `example-${name}`,
        ...EXAMPLES[name as keyof typeof EXAMPLES],
      } as unknown as Definition)
    : undefined
