const memory = store("memory"), { between } = settings, NUMBER = /^-?(?!0\d)(\d+|\d*\.\d+|\d+\.?\d*e[-+]?\d+|\.\d+e[-+]?\d+)$/i;

// Lines of cells. A cell in which nothing stands, not even quotes, is null.
function linesOf(text, separator) {
  const lines = [[null]];
  for (let at = 0, isQuoted = false; at < text.length; at++) {
    const line = lines.at(-1), sign = text[at], add = (more) => line.push((line.pop() ?? "") + more);
    if (sign === '"' && isQuoted && text[at + 1] === '"') add(text[at++]);
    else if (sign === '"') (isQuoted = !isQuoted), add("");
    else if (!isQuoted && sign === separator) line.push(null);
    else if (!isQuoted && (sign === "\n" || sign === "\r")) lines.push([null]);
    else add(sign);
  }
  return lines.filter((line) => line.length > 1 || line[0] !== null);
}

const namesOf = (line = []) => line.map((name) => (name ?? "").trim());
const textOf = (value) => (typeof value === "object" ? JSON.stringify(value) : String(value ?? ""));
const cell = (text, separator) => (/["\r\n]/.test(text) || text.includes(separator) ? `"${text.replaceAll('"', '""')}"` : text);
const lineOf = (values, separator = between) => Array.from(values, (value) => cell(textOf(value), separator)).join(separator);
const named = namesOf(linesOf(settings.columns, ",")[0]);

function write(msg) {
  const given = [msg.payload].flat(), rows = given.length && typeof given[0] !== "object" ? [given] : given, lines = [];
  let names = named.length ? named : has(msg, "columns") ? namesOf(linesOf(msg.columns || "", ",")[0]) : (msg.parts?.index > 0 && memory.names) || [];
  if (settings.header_out !== "none" && !memory.has_sent_header) {
    if (!names.length) names = Object.keys(rows[0]);
    lines.push(lineOf(names));
    memory.has_sent_header = settings.header_out === "once";
  }
  for (const row of rows) {
    if (Array.isArray(row)) lines.push(lineOf(settings.is_rfc && names.length ? names.map((name, at) => (name ? row[at] : "")) : row));
    else if (names.length) lines.push(lineOf(names.map((name) => row[name])));
    else lines.push(lineOf(Object.keys(rows[0]).filter((name) => has(row, name) && typeof row[name] !== "object").map((name) => row[name])));
    if (settings.is_rfc && !names.length && !Array.isArray(row)) names = Object.keys(row);
  }
  memory.names = names;
  send({ ...msg, payload: lines.join(settings.line_end) + settings.line_end, columns: lineOf(names, ",") });
}

function rowOf(line, names) {
  const row = {};
  for (const [at, text] of line.entries()) {
    const isKept = text === null ? settings.keeps_null : text !== "" || settings.keeps_empty;
    if (names[at] && isKept) row[names[at]] = settings.reads_numbers && NUMBER.test(text?.trim()) ? Number(text) : text;
  }
  return row;
}

function read(msg) {
  const { parts } = msg, isLine = parts && (msg.payload.match(/[\r\n]/g) ?? []).length <= 1;
  const linesBefore = parts && (isLine || !settings.as_array) ? parts.index : 0, skipped = Math.max(0, settings.skip - linesBefore);
  const lines = linesOf(msg.payload.split("\n").slice(skipped).join("\n"), between);
  if (settings.header_in && linesBefore <= settings.skip && lines.length) memory.names = namesOf(lines.shift());
  const widest = lines.reduce((most, line) => Math.max(most, line.length), 0);
  const names = settings.header_in ? memory.names ?? [] : named.length ? named : Array.from({ length: widest }, (_, at) => `col${at + 1}`);
  const rows = lines.map((line) => rowOf(line, names)).filter((row) => Object.keys(row).length);
  const columns = lineOf(names.filter(Boolean), ","), isLast = parts && parts.index + 1 >= parts.count;
  if (settings.as_array && !isLine) return send({ ...msg, payload: rows, columns });
  if (settings.as_array) {
    (memory.rows ??= []).push(...rows);
    return isLast && send({ ...msg, payload: memory.rows.splice(0), columns, parts: undefined });
  }
  const left = settings.skip + (settings.header_in ? 1 : 0);
  for (const [index, payload] of rows.entries()) {
    const own = parts ? { ...parts, index: parts.index - left, count: parts.count - left } : { id: msg._msgid, index, count: rows.length };
    send({ ...msg, columns, payload, parts: own, ...(isLast && { complete: true }) });
  }
  if (isLast && !rows.length) send({ complete: true });
}

function take(msg) {
  if (has(msg, "reset")) memory.has_sent_header = false;
  if (!has(msg, "payload")) return has(msg, "reset") || send(msg);
  if (typeof msg.payload === "object") write(msg);
  else if (typeof msg.payload === "string") read(msg);
  else if (settings.is_rfc) throw new Error("the payload is neither a text nor an object");
}
return takeAll({ take });
