function take(msg) {
  const { method = settings.method, headers = {}, query = {}, body = {} } = input.request;
  const pairs = [...(headers.cookie ?? "").matchAll(/([^;=\s]+)=([^;]*)/g)];
  const cookies = Object.fromEntries(pairs.map(([, name, value]) => [name, unescape(value)]));
  const params = Object.fromEntries(settings.params.map((name) => [name, query[name]]));
  send({ ...msg, payload: settings.method === "GET" ? query : body, req: { method, headers, query, body, params, cookies }, res: {} });
}
return takeAll({ take });
