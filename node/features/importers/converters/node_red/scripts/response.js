function payloadOf({ body, headers }) {
  const isJson = /json/.test(headers["content-type"] ?? "") && !isBytes(body);
  if (settings.gives === "obj" && isJson) return body;
  if (settings.gives === "bin" && isBytes(body)) return body;
  const text = isJson && body !== "" ? JSON.stringify(body) : String(body ?? "");
  if (settings.gives === "bin") return Uint8Array.from(unescape(encodeURIComponent(text)), (sign) => sign.charCodeAt(0));
  try { return settings.gives === "obj" ? JSON.parse(text) : text; } catch { return text; }
}

function take(msg, { subject }) {
  const said = answers[0][place];
  now = Math.max(now, input.ended_at);
  if (said.error_caught) {
    report(said.error_message, msg);
    return settings.keeps_errors_back || send({ ...msg, payload: said.error_message, statusCode: said.error.code });
  }
  const { status, headers } = said.value;
  send({ ...msg, statusCode: status, headers, _answered_headers: JSON.stringify(headers), responseUrl: subject.url, payload: payloadOf(said.value) });
}
return takeAll({ take });
