// Drives `thaiyyal-node debug dap` by the client that VS Code's own adapters are tested with.
//   node drive.cjs MODULES RUNTIME ARGUMENTS FOLDER LINES
const assert = require("node:assert/strict");
const path = require("node:path");
const [modules, runtime, argumentsText, folder, linesText] = process.argv.slice(2);
const { DebugClient } = require(path.join(modules, "@vscode/debugadapter-testsupport"));

const lines = JSON.parse(linesText);
const file = path.join(folder, "order.json");
const said = { adapterID: "thaiyyal", linesStartAt1: true, columnsStartAt1: true, pathFormat: "path" };

const launcher = path.join(folder, "adapter.sh");
require("node:fs").writeFileSync(launcher, `exec "${runtime}" ${argumentsText}\n`);

// It drops requests of an adapter, so `startDebugging` is taken from it here.
class Editor extends DebugClient {
  constructor() {
    // The client passes only one argument, so it starts a script that passes them all.
    super("sh", launcher, "thaiyyal");
    this.defaultTimeout = 90_000;
    this.console = "";
    this.on("output", (event) => (this.console += event.body.output));
  }

  initializeRequest() {
    return super.initializeRequest({ ...said, supportsStartDebuggingRequest: true });
  }

  dispatch(text) {
    const message = JSON.parse(text);
    return message.type === "request" ? this.emit(message.command, message) : super.dispatch(text);
  }

  answer({ seq, command }) {
    const text = JSON.stringify({ seq: 0, type: "response", request_seq: seq, command, success: true });
    this.outputStream.write(`Content-Length: ${Buffer.byteLength(text)}\r\n\r\n${text}`);
  }

  async stopsAt(reason, where, request) {
    const [stack] = await Promise.all([this.assertStoppedLocation(reason, where), request()]);
    this.frames = stack.body.stackFrames;
    return this.frames[0].name;
  }

  async value(expression) {
    return (await this.evaluateRequest({ expression, frameId: this.frames[0].id })).body.result;
  }

  async set(name, value) {
    const { scopes } = (await this.scopesRequest({ frameId: this.frames[0].id })).body;
    await this.setVariableRequest({ variablesReference: scopes[0].variablesReference, name, value });
  }
}

const editor = new Editor();
const inner = new Editor();
const at = (step) => ({ path: file, line: lines[step] });
const main = { threadId: 1 };

async function drive() {
  await Promise.all([editor.start(), inner.start()]);
  const config = { bundle: "incident.tnx", workflow: "order.json", load: ["mysteps"], cwd: folder };
  await editor.hitBreakpoint(config, { path: file, line: lines.total + 1 }, at("total"), at("total"));
  console.log("a breakpoint by line");

  assert.equal(await editor.stopsAt("step", at("book"), () => editor.nextRequest(main)), "book");
  assert.equal(await editor.value("input"), "90");
  console.log("a step");

  assert.equal(await editor.stopsAt("step", at("total"), () => editor.stepBackRequest(main)), "total");
  await assert.rejects(editor.value("node.total"), /has no result/);
  console.log("a step back");

  await editor.setBreakpointsRequest({ source: { path: file }, breakpoints: [{ line: lines.discount }] });
  const reverse = () => editor.reverseContinueRequest(main);
  assert.equal(await editor.stopsAt("breakpoint", at("discount"), reverse), "discount[2]");
  console.log("in reverse to a breakpoint");

  await editor.set("input", "200");
  assert.equal(await editor.value("input"), "200");
  assert.match(editor.console, /differs from the recording at .*\n(.*\n)*.*book, which would send a different request/);
  console.log("a changed variable");

  const [asked] = await Promise.all([editor.waitForEvent("startDebugging"), editor.stepInRequest(main)]);
  await inner.initializeRequest();
  await Promise.all([inner.waitForEvent("initialized"), inner.attachRequest(asked.arguments.configuration)]);
  editor.answer(asked);
  const code = (line) => ({ path: path.join(folder, "mysteps.py"), line: lines.function + line });
  assert.equal(await inner.stopsAt("step", code(0), () => inner.configurationDoneRequest()), "discount");
  assert.deepEqual([inner.frames.length, await inner.value("amount, percent")], [1, "(200, 10)"]);
  const thread = { threadId: (await inner.threadsRequest()).body.threads[0].id };
  await inner.stopsAt("step", code(1), () => inner.nextRequest(thread));
  await inner.set("off", "155");
  const returns = () => Promise.all([inner.waitForEvent("terminated"), inner.nextRequest(thread)]);
  assert.equal(await editor.stopsAt("step", at("total"), returns), "total");
  assert.equal(await editor.value("input.results"), "[18, 27, 45]");
  console.log("into a Python function");

  await Promise.all([editor.waitForEvent("terminated"), editor.continueRequest(main)]);
  await Promise.all([inner.stop(), editor.stop()]);
}

drive().then(
  () => process.exit(0),
  (error) => {
    console.error(error, editor.console, inner.console);
    process.exit(1);
  },
);
