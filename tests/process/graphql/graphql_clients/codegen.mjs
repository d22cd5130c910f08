// node codegen.mjs SCHEMA: writes generated.ts, the types and documents of operations.graphql.
import { readFileSync, writeFileSync } from "node:fs";
import { codegen } from "@graphql-codegen/core";
import * as documents from "@graphql-codegen/typed-document-node";
import * as operations from "@graphql-codegen/typescript-operations";
import { parse } from "graphql";

const read = (path) => parse(readFileSync(path, "utf8"));
const text = await codegen({
  filename: "generated.ts",
  schema: read(process.argv[2]),
  documents: [{ location: "operations.graphql", document: read("operations.graphql") }],
  pluginMap: { "typescript-operations": operations, "typed-document-node": documents },
  plugins: [{ "typescript-operations": {} }, { "typed-document-node": {} }],
  config: { scalars: { Long: "number", Value: "unknown", DateTime: "string", Date: "string" } },
});
writeFileSync("generated.ts", text);
