// The audit of the specification of GraphQL over HTTP.
import { auditServer } from "graphql-http";
import { headers, tell, url } from "./node.js";

const fetchFn = (address: string, given: RequestInit = {}) =>
  fetch(address, { ...given, headers: { ...given.headers, ...headers } });

const results = await auditServer({ url, fetchFn });
tell({
  total: results.length,
  failed: results.flatMap((each) => (each.status === "ok" ? [] : [`${each.id} ${each.name}: ${each.reason}`])),
});
