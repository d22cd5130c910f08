function take(msg) {
  const value = get(msg, settings.property), isText = typeof value === "string" || isBytes(value);
  if (value === undefined) return send(msg, 0, { subject: null, schema: {} });
  let subject = value;
  if (isText && (settings.to !== "str" || msg.schema)) {
    try { subject = JSON.parse(value); } catch (error) { throw error.message; }
  }
  if (isText && settings.to !== "str") put(msg, settings.property, subject);
  if (!isText && settings.to !== "obj") put(msg, settings.property, JSON.stringify(value, null, settings.indent));
  send(msg, 0, settings.checks ? { subject, schema: msg.schema || {} } : {});
}
return takeAll({ take });
