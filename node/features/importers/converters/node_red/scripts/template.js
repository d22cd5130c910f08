function take(msg) {
  const template = settings.template || (msg.template ?? ""), isJson = settings.output === "json";
  const text = settings.is_plain ? template : filled(piecesOf(template), [msg], isJson);
  if (settings.output === "yaml") return send(msg, 0, { subject: text });
  put(settings.at.kind === "msg" ? msg : store(settings.at.kind), settings.at.value, isJson ? JSON.parse(text) : text, msg);
  send(msg);
}
return takeAll({ take });
