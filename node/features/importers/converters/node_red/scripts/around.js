// ---- The same in every step. `take` gets each message; `send` passes one on, at the time `now`.
const { settings, answers = [], context: stores = {}, node: self } = input;
const env = { ...input.given_env, ...input.env }, out = Array.from({ length: self.outputs }, () => []), errors = [], logged = [];
let now = 0, order = "", place = 0, sentCount = 0;

class NotCarriedOver extends Error {}
const has = (object, name) => object != null && Object.hasOwn(object, name);
const isBytes = (value) => value instanceof Uint8Array;
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value) && !isBytes(value);
const newId = () => Math.random().toString(16).slice(2, 18);
const store = (name) => (stores[self.stores[name] ?? name] ??= {});
Uint8Array.prototype.toString = function (encoding) {
  if (encoding === "base64" || encoding === "hex") return encoding === "hex" ? this.toHex() : this.toBase64();
  try { return decodeURIComponent(this.toHex().replace(/../g, "%$&")); } catch { return unescape(this.toHex().replace(/../g, "%$&")); }
};

function copy(value) {
  if (Array.isArray(value)) return value.map(copy);
  if (!isObject(value) || value.toJSON) return value;
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, copy(each)]));
}

function keysOf(path, msg) {
  const keys = /\[(?:"([^"]*)"|'([^']*)'|(\d+)|msg\.((?:[^[\]]|\[[^\]]*\])+))\]|([^.[\]]+)/g;
  return [...path.replace(/^msg\./, "").matchAll(keys)].map(([, double, single, index, inner, name]) =>
    inner ? get(msg, inner) : double ?? single ?? (/^\d+$/.test(index ?? name) ? Number(index ?? name) : name));
}

function get(object, path, msg = object) {
  return keysOf(path, msg).reduce((value, key) => value?.[key], object);
}

function put(object, path, value, msg = object) {
  const keys = keysOf(path, msg), last = keys.at(-1);
  for (const [depth, key] of keys.slice(0, -1).entries()) {
    if (!has(object, key) && value !== undefined) object[key] = typeof keys[depth + 1] === "number" ? [] : {};
    object = object[key];
    if (typeof object !== "object" || object === null) return;
  }
  if (value !== undefined) object[last] = value;
  else if (Array.isArray(object) && typeof last === "number") object.splice(last, 1);
  else delete object[last];
}

function answer(number, at = place) {
  const said = answers[number][at];
  if (said.error_caught) throw said.error_message;
  return said.value;
}

function valueOf({ kind, value }, msg) {
  switch (kind) {
    case "fixed": return copy(value);
    case "msg": return get(msg, value);
    case "env": return env[value];
    case "jsonata": return answer(value)?.value;
    case "date": return value === "iso" || value === "object" ? new Date(clock()).toISOString() : clock();
    default: return get(store(kind), value, msg);
  }
}

const realClock = Date.now, clock = () => Math.max(realClock(), Math.round(now));
const letter = (msg) => ({ at: now, order: order + String(sentCount++).padStart(5, "0"), msg: copy(msg) });
const send = (msg, port = 0, more = {}) => out[port]?.push({ ...letter(msg), ...more });

// No catch gets what is `logged`.
function report(error, msg, to = errors) {
  if (error instanceof NotCarriedOver) throw error;
  const earlier = msg.error === undefined ? {} : { _error: msg.error };
  const source = { id: self.id, type: self.type, name: self.name, count: 1 };
  to.push(letter({ ...msg, ...earlier, error: { message: String(error), source, stack: error?.stack } }));
}

async function takeAll({ take, until = () => {} }) {
  for (const [at, each] of input.messages.entries()) {
    await until(each.at);
    [now, order, place, sentCount] = [each.at, each.order, at, 0];
    try { await take(each.msg, each); } catch (error) { report(error, each.msg); }
    // Only where one message has become several does `order` need another figure.
    if (sentCount === 1) for (const sent of [...out, errors]) if (sent.at(-1)?.order === order + "00000") sent.at(-1).order = order;
  }
  await until(Infinity);
  for (const sent of out) sent.sort((one, other) => one.at - other.at);
  return { out, errors, logged, context: input.context && stores };
}
