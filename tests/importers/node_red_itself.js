// `node node_red_itself.js FOLDER < {flows, runs, wait_s}`: Node-RED without its editor, on loopback. Prints what its debug
// sidebar would show, and what its endpoints answer. A run is a list of starts: {inject} or {path, method, headers, body}.
const { createRequire } = require("module"), fs = require("fs"), http = require("http");
const installed = createRequire(process.argv[2] + "/"), RED = installed("node-red");
const { flows, runs, wait_s } = JSON.parse(fs.readFileSync(0, "utf8")), shown = [], answers = {};
const pause = (ms) => new Promise((go) => setTimeout(go, ms));

const app = installed("express")(), server = http.createServer(app);
fs.writeFileSync("flows.json", JSON.stringify(flows));
RED.init(server, {
  userDir: process.cwd(), flowFile: "flows.json", httpAdminRoot: false, httpNodeRoot: "/", credentialSecret: false,
  debugMaxLength: 1e7, telemetry: { enabled: false }, externalModules: { autoInstall: false, palette: { allowInstall: false } },
  logging: { console: { level: "off" } },
});
app.use("/", RED.httpNode);
RED.events.on("comms", ({ topic, data }) => topic === "debug" && shown.push(data));

async function start({ inject, path, ...request }) {
  if (inject) return RED.nodes.getNode(inject).receive();
  const answer = await fetch(`http://127.0.0.1:${server.address().port}${path}`, { ...request, redirect: "manual" });
  answers[path] = await answer.text();
}

RED.events.once("flows:started", async () => {
  await Promise.all(runs.map(async (starts) => {
    for (const each of starts) await pause(300).then(() => start(each));
  }));
  await pause(wait_s * 1000);
  fs.writeFileSync("said.json", JSON.stringify({ shown, answers }));
  process.exit(0);
});
server.listen(0, "127.0.0.1", () => RED.start());
