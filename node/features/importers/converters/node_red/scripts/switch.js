const memory = store("memory"), waiting = new Map();
const sizeOf = (value) => (isObject(value) ? Object.keys(value).length : value?.length);
const operand = (given, msg) => (given?.kind === "prev" ? memory.previous ?? null : given && valueOf(given, msg));

function isOfType(value, type) {
  if (type === "json") try { return JSON.parse(value), true; } catch { return false; }
  return type === (value === null ? "null" : Array.isArray(value) ? "array" : isBytes(value) ? "buffer" : typeof value);
}

function holds(rule, value, msg) {
  const first = operand(rule.first, msg), second = operand(rule.second, msg);
  switch (rule.test) {
    case "eq": return value == first;
    case "neq": return value != first;
    case "lt": return value < first;
    case "lte": return value <= first;
    case "gt": return value > first;
    case "gte": return value >= first;
    case "btwn": return (first <= value && value <= second) || (second <= value && value <= first);
    case "cont": return String(value).includes(first);
    case "regex": return new RegExp(first, rule.ignores_case ? "i" : "").test(value);
    case "true": case "false": return value === (rule.test === "true");
    case "null": return value == null;
    case "nnull": return value != null;
    case "empty": return sizeOf(value) === 0;
    case "nempty": return sizeOf(value) > 0;
    case "istype": return isOfType(value, first);
    case "hask": return typeof first !== "object" && has(value, String(first));
    case "head": return msg.parts.index < Number(first);
    case "tail": return msg.parts.index >= msg.parts.count - Number(first);
    case "index": return Number(first) <= msg.parts.index && msg.parts.index <= Number(second);
    case "jsonata_exp": return first === true;
  }
}

function portsOf(msg) {
  const value = valueOf(settings.property, msg), ports = [];
  let isUntaken = true;
  for (const [port, rule] of settings.rules.entries()) {
    if (rule.test === "else" ? isUntaken : holds(rule, value, msg)) {
      ports.push(port);
      isUntaken = false;
      if (settings.stops_at_first) break;
    } else if (rule.test === "else") isUntaken = true;
  }
  memory.previous = copy(value);
  return ports;
}

function take(msg) {
  const ports = portsOf(msg);
  if (!settings.renumbers || !has(msg.parts, "id") || !has(msg.parts, "index")) return ports.forEach((port) => send(msg, port));
  const sequence = waiting.get(msg.parts.id) ?? [];
  waiting.set(msg.parts.id, sequence);
  sequence.push({ msg, ports });
  if (sequence.length !== msg.parts.count) return;
  waiting.delete(msg.parts.id);
  const parts = out.map((_, port) => ({ id: newId(), index: 0, count: sequence.filter((each) => each.ports.includes(port)).length }));
  for (const each of sequence) {
    for (const port of each.ports) {
      send({ ...each.msg, parts: { ...each.msg.parts, ...parts[port] } }, port);
      parts[port].index++;
    }
  }
}
return takeAll({ take });
