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
    text: `# The newest that have failed, with their steps and what those printed.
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
    # As the variable "after", endCursor gives the next page.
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
    title: "Members and queues",
    may: ["cluster:read"],
    text: `query Cluster {
  members { id role status version slots running }
  queues { name waiting workers paused }
}
`,
  },
  {
    title: "Start",
    may: ["executions:start", "workflows:write"],
    text: `# Starts the workflow in the variables, and waits up to 5 s for its end.
# A registered one is started by workflowId: "…" instead.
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
    title: "Follow changes",
    may: ["executions:read"],
    text: `# What you select is what you are told of.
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
    title: "Events of an execution",
    may: ["executions:read"],
    text: `# Every event of the execution in the variables, until it has ended.
subscription Events($execution: ID!) {
  events(execution: $execution) { seq type step time detail }
}
`,
    variables: latestExecutionVariables,
  },
  {
    title: "Who am I",
    may: ["look"],
    text: `query Me {
  whoAmI { subject tenant role permissions }
}
`,
  },
]
