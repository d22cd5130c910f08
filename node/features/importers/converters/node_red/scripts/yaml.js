// Texts leave by the first output, to be read; objects by the second, to be written; messages with neither by the third.
function take(msg) {
  const subject = get(msg, settings.property);
  if (subject === undefined) send(msg, 2);
  else if (typeof subject === "string") send(msg, 0, { subject });
  else if (typeof subject === "object" && !isBytes(subject)) send(msg, 1, { subject });
}
return takeAll({ take });
