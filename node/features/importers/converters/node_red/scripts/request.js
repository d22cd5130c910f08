// Gives each message the request that it stands for, as its subject.
function take(msg) {
  let url = settings.url ? filled(piecesOf(settings.url), [msg]) : msg.url;
  if (!url) throw "there is no address: neither the node nor msg.url has one";
  if (!url.includes("://")) url = (settings.has_tls ? "https://" : "http://") + url;
  const method = String(settings.method === "use" ? msg.method ?? "GET" : settings.method).toUpperCase(), headers = {};
  // Those of an earlier answer are not sent on.
  const given = JSON.stringify(msg.headers) === msg._answered_headers ? {} : msg.headers ?? {};
  const own = settings.headers.map((pair) => pair.map((each) => valueOf(each, msg)));
  for (const [name, value] of [...Object.entries(given), ...own]) if (name && value != null) headers[name.toLowerCase()] = String(value);
  const cookies = Object.entries(msg.cookies ?? {}).filter(([, value]) => value !== null);
  if (cookies.length) headers.cookie = cookies.map(([name, value]) => `${name}=${encodeURIComponent(value.value ?? value)}`).join("; ");
  if (headers["content-type"] === "multipart/form-data") throw new NotCarriedOver("an upload is not carried over: use multipart of the http step");
  const isGet = method === "GET" || method === "HEAD", payload = !isGet || settings.payload_of_get === "body" ? msg.payload ?? null : null;
  const query = isGet && settings.payload_of_get === "query" && isObject(msg.payload) ? msg.payload : {};
  const body = typeof payload === "object" ? payload : String(payload);
  if (/\[secret \w+\]/.test(JSON.stringify([query, body instanceof Uint8Array ? "" : body])))
    throw new NotCarriedOver("a key in the payload is not carried over: let the http step read its secret");
  send(msg, 0, { subject: { url, method, headers, query, body, timeout: (Number(msg.requestTimeout) || 120000) / 1000 } });
}
return takeAll({ take });
