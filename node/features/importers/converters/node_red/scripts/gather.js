// One message for each whole sequence, with all of them as its subject. Messages of no sequence leave by the second output.
const waiting = new Map();

function take(msg) {
  if (!has(msg, "parts")) return send(msg, 1);
  const sequence = waiting.get(msg.parts.id) ?? { all: [] };
  waiting.set(msg.parts.id, sequence);
  sequence.all.push(msg);
  sequence.count ??= msg.parts.count;
  if (sequence.all.length !== sequence.count) return;
  waiting.delete(msg.parts.id);
  const all = sequence.all.sort((one, other) => (one.parts.index - other.parts.index) * (settings.is_reversed ? -1 : 1));
  send(all.at(-1), 0, { subject: { all, first: valueOf(settings.first, {}) } });
}
return takeAll({ take });
