const memory = store("memory");
let due;
memory.held ??= [];

function sendAsSequence(all) {
  const id = newId();
  all.forEach((msg, index) => send({ ...msg, parts: { ...msg.parts, id, index, count: all.length } }));
}

function until(moment) {
  if (!(due <= moment)) return;
  now = due;
  sendAsSequence(memory.held.splice(0));
  due = moment === Infinity ? undefined : due + settings.interval_ms * (Math.floor((moment - due) / settings.interval_ms) + 1);
}

// The oldest sequence of a topic, if it is whole.
function wholeOf(topic) {
  const all = memory.held.filter((msg) => msg.topic === topic), oldest = all.filter((msg) => msg.parts.id === all[0].parts.id);
  return oldest.length === oldest[0]?.parts.count ? oldest : undefined;
}

function concatenate(msg) {
  if (!settings.topics.includes(msg.topic)) return;
  if (!["id", "index", "count"].every((name) => has(msg.parts, name))) throw "the message is no part of a sequence";
  memory.held.push(msg);
  const sequences = settings.topics.map(wholeOf), taken = new Set(sequences.flat());
  if (!sequences.every(Boolean)) return;
  sendAsSequence(sequences.flat());
  memory.held = memory.held.filter((each) => !taken.has(each));
}

function take(msg) {
  if (has(msg, "reset")) return (memory.held = []);
  if (settings.mode === "concat") return concatenate(msg);
  memory.held.push(msg);
  if (settings.mode === "interval") return (due ??= now + settings.interval_ms);
  const isLast = settings.ends_with_sequence && msg.parts && msg.parts.index + 1 === msg.parts.count;
  if (memory.held.length !== settings.count && !isLast) return;
  sendAsSequence(memory.held);
  memory.held = settings.overlap ? memory.held.slice(-settings.overlap) : [];
}
return takeAll({ take, until });
