const waiting = new Map();

function sorted(pairs) {
  const keyOf = ([key]) => (settings.as_numbers ? Number(key) : key), up = settings.descends ? -1 : 1;
  return pairs.sort((one, other) => (keyOf(one) === keyOf(other) ? 0 : keyOf(one) > keyOf(other) ? up : -up)).map(([, each]) => each);
}

function takeArray(msg) {
  const all = get(msg, settings.property);
  if (!Array.isArray(all)) return;
  put(msg, settings.property, sorted(all.map((each, index) => [answers.length ? answer(0)[index].value : each, each])));
  send(msg);
}

function takePart(msg) {
  if (!has(msg.parts, "id") || !has(msg.parts, "index")) return;
  const sequence = waiting.get(msg.parts.id) ?? { pairs: [] };
  waiting.set(msg.parts.id, sequence);
  sequence.pairs.push([valueOf(settings.key, msg), msg]);
  sequence.count = msg.parts.count ?? sequence.count;
  if (sequence.pairs.length !== sequence.count) return;
  waiting.delete(msg.parts.id);
  sorted(sequence.pairs).forEach((each, index) => send({ ...each, parts: { ...each.parts, index } }));
}
return takeAll({ take: settings.key ? takePart : takeArray });
