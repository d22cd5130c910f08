const groups = store("memory"), isAuto = settings.mode === "auto";

function close(id) {
  const { msg, shape, pieces } = groups[id];
  if (isAuto || !settings.accumulates || has(msg, "complete")) delete groups[id];
  else delete groups[id].due;
  const whole = shape.type === "string" ? pieces.join(shape.ch) : shape.type === "array" && shape.len > 1 ? pieces.flat() : pieces;
  put(msg, shape.property ?? "payload", copy(whole));
  msg.parts = msg.parts?.parts;
  delete msg.complete;
  send(msg);
}

function until(moment) {
  for (const [id, { due }] of Object.entries(groups).sort(([, one], [, other]) => one.due - other.due)) {
    if (due < moment) (now = due), close(id);
  }
}

function shapeOf(msg) {
  if (isAuto) return msg.parts;
  const own = { id: "_", type: settings.builds, count: settings.count, ch: settings.between, property: settings.property };
  if (!settings.uses_parts) msg.parts = msg.parts?.parts && { parts: msg.parts.parts };
  if (settings.count_is_open && msg.parts) Object.assign(own, { id: msg.parts.id ?? "_", count: msg.parts.count });
  return { ...own, key: get(msg, settings.key) };
}

function take(msg) {
  if (isAuto && !has(msg.parts, "id")) return has(msg, "reset") && Object.keys(groups).forEach((id) => delete groups[id]);
  const shape = copy(shapeOf(msg)), { id, type, key, index } = shape, hasKeys = type === "object" || type === "merged";
  const piece = !isAuto && settings.takes_whole ? copy(msg) : get(msg, shape.property ?? "payload");
  const due = settings.timeout_ms ? now + settings.timeout_ms : undefined;
  if (type === "buffer") throw new NotCarriedOver("joining bytes is not carried over: make texts of them first");
  if (groups[id] && has(msg, "restartTimeout")) groups[id].due = due;
  if (has(msg, "reset")) return delete groups[id];
  if (type === "object" && (key ?? "") === "") {
    if (!isAuto && groups[id] && has(msg, "complete")) (groups[id].msg.complete = true), close(id);
    return;
  }
  const group = (groups[id] ??= { shape, due, msg: {}, pieces: hasKeys ? {} : [] });
  if (type === "object") group.pieces[key] = piece;
  else if (type === "merged") isObject(piece) && Object.assign(group.pieces, piece) && delete group.pieces._msgid;
  else if (typeof index === "number") group.pieces[index] = piece;
  else if (piece !== undefined) group.pieces.push(piece);
  group.size = hasKeys ? Object.keys(group.pieces).length : typeof index === "number" ? (group.size ?? 0) + 1 : group.pieces.length;
  Object.assign(group.msg, msg);
  group.shape.count ||= msg.parts?.count;
  if (has(msg, "complete") || (group.shape.count > 0 && group.size >= group.shape.count)) close(id);
}
return takeAll({ take, until });
