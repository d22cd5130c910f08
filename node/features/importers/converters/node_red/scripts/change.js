const holder = (kind, msg) => (kind === "msg" ? msg : store(kind));

function replaced(current, from, to, isPattern) {
  if (typeof current !== "string") return current === from ? to : current;
  if (!isPattern && current === String(from)) return to;
  if (!isPattern && !["string", "number", "boolean"].includes(typeof from)) throw "there is no text to look for";
  const result = current.replaceAll(isPattern ? new RegExp(from, "g") : String(from), to);
  return typeof to === "boolean" && result === String(to) ? to : result;
}

function take(msg) {
  for (const { does, at, to, from, is_pattern } of settings.rules) {
    const write = (where, value) => put(holder(where.kind, msg), where.value, value, msg);
    if (does === "set") write(at, copy(valueOf(to, msg)));
    if (does === "delete") write(at, undefined);
    if (does === "move") {
      const value = valueOf(at, msg);
      write(at, undefined);
      write(to, value);
    }
    if (does === "change" && valueOf(at, msg) !== undefined) {
      write(at, replaced(valueOf(at, msg), valueOf(from, msg), valueOf(to, msg), is_pattern));
    }
  }
  send(msg);
}
return takeAll({ take });
