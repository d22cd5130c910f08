// Composes what the node says of itself with billing.graphql; the fields of each type that clients then see.
import { readFileSync } from "node:fs";
import { composeServices } from "@theguild/federation-composition";
import { buildSchema, isObjectType, parse } from "graphql";
import { headers, tell, url } from "./node.js";

const answer = await fetch(url, {
  method: "POST",
  headers: { ...headers, "Content-Type": "application/json" },
  body: JSON.stringify({ query: "{ _service { sdl } }" }),
});
const composed = composeServices([
  { name: "thaiyyal", typeDefs: parse((await answer.json()).data._service.sdl) },
  { name: "billing", typeDefs: parse(readFileSync("billing.graphql", "utf8")) },
]);
if (composed.errors) throw new Error(composed.errors.map(({ message }) => message).join("\n"));

const types = Object.values(buildSchema(composed.publicSdl).getTypeMap());
tell(Object.fromEntries(types.map((type) => [type.name, isObjectType(type) ? Object.keys(type.getFields()) : []])));
