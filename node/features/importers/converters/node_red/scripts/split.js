const memory = store("memory");
const cut = (whole, size) => Array.from({ length: Math.ceil(whole.length / size) }, (_, at) => whole.slice(at * size, (at + 1) * size));

// The pieces of a value, and what `join` needs to put them together again.
function divided(value) {
  if (isBytes(value)) throw new NotCarriedOver("splitting bytes is not carried over: make a text of them first");
  if (Array.isArray(value)) {
    return [settings.elements === 1 ? value : cut(value, settings.elements), { type: "array", len: settings.elements }];
  }
  if (isObject(value)) return [Object.values(value), { type: "object" }];
  if (typeof value !== "string") return [[]];
  const text = (memory.rest ?? "") + value, { length, between } = settings;
  const pieces = length ? (text ? cut(text, length) : [""]) : text.split(between);
  memory.rest = settings.is_stream && !(length && pieces.at(-1).length === length) ? pieces.pop() : "";
  return [pieces, length ? { type: "string", ch: "", len: length } : { type: "string", ch: between }];
}

function take(msg) {
  const value = get(msg, settings.property), [pieces, about] = divided(value), keys = isObject(value) && Object.keys(value);
  const outer = has(msg, "parts") ? { parts: msg.parts } : {}, id = newId();
  const property = settings.property === "payload" ? {} : { property: settings.property };
  for (const [index, piece] of pieces.entries()) {
    const isEndless = settings.is_stream && about.type === "string";
    const count = isEndless ? { index: (memory.index = (memory.index ?? -1) + 1) } : { index, count: pieces.length };
    put(msg, settings.property, piece);
    if (keys && settings.key_to) put(msg, settings.key_to, keys[index]);
    send({ ...msg, _msgid: newId(), parts: { ...outer, id, ...property, ...about, ...(keys && { key: keys[index] }), ...count } });
  }
}
return takeAll({ take });
