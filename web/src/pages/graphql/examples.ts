/** Example GraphQL documents. Each runs unchanged on any cluster that has at least one execution. */

import { get, type Json } from "../../api"
import type { Permission } from "../../session"

export interface Example {
  title: string
  /** The permissions that a user needs to see this example. */
  may: Permission[]
  text: string
  variables?: () => Json | Promise<Json>
}

/** Return variables that contain the ID of the newest execution. */
async function latestExecutionVariables(): Promise<Json> {
  const found = await get<{ executions: { id: string }[] }>("/v1/executions?limit=1").catch(() => undefined)
  return { execution: found?.executions[0]?.id ?? "" }
}

export const variablesOf = async ({ variables }: Example) =>
  variables ? JSON.stringify(await variables(), null, 2) : ""

const GREETING = {
  language: 2,
  name: "greeting",
  inputs: { name: { type: "string" } },
  nodes: [{ id: "greet", type: "expression", data: { expression: '"Hello, " + inputs.name' } }],
}

export const EXAMPLES: Example[] = [
  {
    title: "Failed executions",
    may: ["executions:read"],
    text: `# The most recent failed executions, with their failed steps and logs.
query Failed($after: String) {
  executions(first: 20, after: $after, status: FAILED) {
    nodes {
      id
      workflowId
      error { code message }
      steps(status: FAILED) {
        id
        attempt
        logs(last: 5) { text }
      }
    }
    # To get the next page, pass endCursor as the variable "after".
    pageInfo { hasNextPage endCursor }
  }
}
`,
  },
  {
    title: "Workflows",
    may: ["workflows:read", "executions:read"],
    text: `# Each workflow with its last three executions.
query Workflows {
  workflows(first: 20) {
    nodes {
      id
      version
      executions(first: 3) {
        nodes { id status createdAt }
      }
    }
  }
}
`,
  },
  {
    title: "Nodes and queues",
    may: ["cluster:read"],
    text: `query Cluster {
  members { id role status version slots running }
  queues { name waiting workers paused }
}
`,
  },
  {
    title: "Start a workflow",
    may: ["executions:start", "workflows:write"],
    text: `# Starts the workflow in the variables, and waits up to 5 seconds for it to end.
# To start a registered workflow, pass workflowId: "…" instead.
mutation Start($workflow: Value, $inputs: Value) {
  startExecution(workflow: $workflow, inputs: $inputs, waitS: 5) {
    id
    status
    finalOutput
  }
}
`,
    variables: () => ({ inputs: { name: "world" }, workflow: GREETING }),
  },
  {
    title: "Watch changes",
    may: ["executions:read"],
    text: `# Streams changes to the fields that you select.
subscription Changes {
  changes {
    cursor
    missed
    executions { id workflowId status stepsDone stepsTotal }
    deadLetters { id step error { message } }
  }
}
`,
  },
  {
    title: "Execution events",
    may: ["executions:read"],
    text: `# Streams the events of the execution in the variables until it ends.
subscription Events($execution: ID!) {
  events(execution: $execution) { seq type step time detail }
}
`,
    variables: latestExecutionVariables,
  },
  {
    title: "Current user",
    may: ["look"],
    text: `query Me {
  whoAmI { subject tenant role permissions }
}
`,
  },
]
