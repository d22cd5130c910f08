// Prints every execution that changes, and resumes after a node restarts or fails. To run it with Node.js 26:
//   npm install graphql graphql-ws
//   THAIYYAL_NODE=one:7410,two:7410 THAIYYAL_API_TOKEN=… node follow.mjs
import { createClient } from "graphql-ws";

const nodes = process.env.THAIYYAL_NODE.split(",").map((node) => node.replace(/^(?:http(s?):\/\/)?/, "ws$1://"));
let turn = 0, silence;
const client = createClient({
  url: () => `${nodes[turn++ % nodes.length]}/v1/graphql`,
  connectionParams: { Authorization: `Bearer ${process.env.THAIYYAL_API_TOKEN}` },
  retryAttempts: Infinity,
  retryWait: () => new Promise((resolve) => setTimeout(resolve, 1000)),
  shouldRetry: (why) => why.code !== 4403, // 4403 means that the token was rejected.
  keepAlive: 5000, // A crashed machine does not close its sockets, so reconnect if a ping gets no response.
  on: {
    ping: () => (silence = setTimeout(client.terminate, 5000)),
    pong: () => clearTimeout(silence),
    closed: () => clearTimeout(silence),
  },
});

const query = `subscription ($after: String) { changes(after: $after) { cursor missed executions { id status } } }`;
const variables = { after: null }; // Each reconnection sends this object again, with the latest cursor.
client.subscribe({ query, variables }, {
  next({ data, errors }) {
    if (errors) throw new Error(errors[0].message);
    const { cursor, missed, executions } = data.changes;
    if (missed || !variables.after) console.log("from here on: ask once for what there is already");
    for (const { id, status } of executions) console.log(id, status);
    variables.after = cursor;
  },
  error(why) {
    console.error(why.reason ?? why);
    process.exit(1);
  },
});
