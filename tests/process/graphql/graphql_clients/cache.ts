// node cache.js WORKFLOW: the status of each step of its executions, as Apollo's cache gives them under each setting.
import { InMemoryCache, type InMemoryCacheConfig, defaultDataIdFromObject } from "@apollo/client";
import { apollo } from "./clients.js";
import { StepsDocument } from "./generated.js";
import { tell } from "./node.js";

const nodes = ["DeadLetter", "Execution", "Workflow", "WorkflowVersion"];
const settings: Record<string, InMemoryCacheConfig> = {
  none: {},
  steps: { typePolicies: { Step: { keyFields: false }, MomentStep: { keyFields: false } } },
  nodes: { dataIdFromObject: (object) => nodes.includes(object.__typename!) && defaultDataIdFromObject(object) },
};

const found: Record<string, unknown> = {};
for (const [name, setting] of Object.entries(settings)) {
  const cache = new InMemoryCache(setting);
  const asked = { query: StepsDocument, variables: { workflow: process.argv[2] } };
  await apollo(cache).query(asked);
  const executions = cache.readQuery(asked)!.workflow!.executions!.nodes;
  found[name] = {
    steps: Object.fromEntries(executions.map(({ id, steps }) => [id, steps!.map(({ status }) => status)])),
    keys: Object.keys(cache.extract()).filter((key) => key !== "ROOT_QUERY"),
  };
}
tell(found);
