// Timers take no time here: what they send carries the moment at which it is due.
const TIMERS_MAX = 10000, timers = [], cleared = new Set(), pause = globalThis.setTimeout;
let timersCount = 0, unsettledCount = 0;
globalThis.setTimeout = (call, ms, ...given) => {
  if (++timersCount > TIMERS_MAX) throw new NotCarriedOver(`the function sets more than ${TIMERS_MAX} timers`);
  const due = now + (Number(ms) || 0);
  timers.splice(timers.findLastIndex((each) => each.due <= due) + 1, 0, { id: timersCount, due, order, call: () => call(...given) });
  return timersCount;
};
globalThis.clearTimeout = (id) => void cleared.add(id);
globalThis.Date = class extends Date {
  constructor(...given) { super(...(given.length ? given : [clock()])); }
  static now = clock;
};

function contextOf(kind) {
  const at = (key) => (key.startsWith("$parent.") ? [store("parent"), key.slice(8)] : [store(kind), key]);
  const answered = (rest, ...values) => (typeof rest.at(-1) === "function" ? void rest.at(-1)(undefined, ...values) : values[0]);
  return {
    get(key, ...rest) {
      const values = [key].flat().map((each) => get(...at(each)));
      return Array.isArray(key) && typeof rest.at(-1) !== "function" ? values : answered(rest, ...values);
    },
    set(key, value, ...rest) {
      [key].flat().forEach((each, index) => put(...at(each), Array.isArray(key) ? [value].flat()[index] ?? null : value));
      answered(rest);
    },
    keys: (...rest) => answered(rest, Object.keys(store(kind))),
  };
}

function sendAll(sent, id) {
  for (const [port, each] of (Array.isArray(sent) ? sent : [sent]).entries()) {
    for (const msg of [each].flat()) if (isObject(msg)) send({ ...msg, _msgid: id ?? msg._msgid }, port);
  }
}

const flow = contextOf("flow"), global = contextOf("global"), nothing = () => {};
// What a function writes on `context` itself stays too.
const context = Object.assign(Object.create({ ...contextOf("node"), flow, global }), store("memory").own);
const RED = { util: { cloneMessage: copy, generateId: newId, getMessageProperty: get, setMessageProperty: (msg, path, value) => put(msg, path, value) } };

function called(body, msg) {
  const node = {
    id: self.id, name: self.name, outputCount: self.outputs, send: (sent) => sendAll(sent, msg?._msgid),
    log: console.log, warn: console.warn, debug: nothing, trace: nothing, status: nothing, on: nothing,
    error: (error, about) => (isObject(about) ? report(error, about) : report(error, {}, logged)),
    done: (error) => error && report(error, msg),
  };
  unsettledCount++;
  return body(msg, node, context, flow, global, { get: (name) => env[name] }, RED).finally(() => unsettledCount--);
}

async function settle() {
  for (let turn = 0; turn < 50; turn++) await null;
}

let fatal;
const failed = (msg) => (error) => {
  if (error instanceof NotCarriedOver) fatal = error;
  else report(error, { ...msg, error: error instanceof Error ? { name: error.name, message: error.message } : error });
};

async function until(moment) {
  for (;;) {
    if (unsettledCount && moment === Infinity && !timers.length) await new Promise((go) => pause(go, 1));
    if (fatal) throw fatal;
    if (!timers.length || timers[0].due > moment) break;
    const timer = timers.shift();
    if (cleared.has(timer.id)) continue;
    [now, order] = [timer.due, timer.order];
    try { timer.call(); } catch (error) { report(error, {}); }
    await settle();
  }
  store("memory").own = { ...context };
}

async function take(msg) {
  if (!store("memory").has_begun) {
    store("memory").has_begun = true;
    const begun = now;
    called(onStart).catch(failed({}));
    await settle();
    if (unsettledCount) await until(Infinity);
    now = begun;
  }
  const id = msg._msgid;
  called(onMessage, msg).then((sent) => sendAll(sent, id), failed(msg));
  await settle();
}
return takeAll({ take, until });
