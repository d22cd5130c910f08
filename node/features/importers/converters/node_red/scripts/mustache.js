const ESCAPED = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;", "'": "&#39;", "/": "&#x2F;", "`": "&#x60;", "=": "&#x3D;" };

// Texts, and tags as {sign, name, inner}. A line that has nothing but a tag without a value leaves no line.
function piecesOf(template) {
  const open = [{ inner: [] }];
  let [begin, end, at] = ["{".repeat(2), "}}", 0];
  for (let start; (start = template.indexOf(begin, at)) >= 0; ) {
    const inside = start + begin.length, close = template[inside] === "{" ? "}" + end : end;
    const stop = template.indexOf(close, inside);
    if (stop < 0) throw new Error(`a tag is not closed at ${start}`);
    const [, sign, name] = /^\s*([#^/!>&{=]?)\s*(.*?)\s*$/s.exec(template.slice(inside, stop));
    let [textEnd, next] = [start, stop + close.length];
    const lineStart = template.lastIndexOf("\n", start) + 1, rest = /^[ \t]*(\r?\n|$)/.exec(template.slice(next));
    if (/[#^/!>=]/.test(sign) && rest && /^[ \t]*$/.test(template.slice(lineStart, start))) [textEnd, next] = [lineStart, next + rest[0].length];
    const tag = { sign, name, inner: [] };
    open.at(-1).inner.push(template.slice(at, textEnd));
    if (sign === "=") [begin, end] = name.slice(0, -1).trim().split(/\s+/);
    else if (sign === "/" && open.pop().name !== name) throw new Error(`the section ${name} is not open`);
    else if (!/[/!>]/.test(sign)) open.at(-1).inner.push(tag);
    if (sign === "#" || sign === "^") open.push(tag);
    at = next;
  }
  if (open.length > 1) throw new Error(`the section ${open.at(-1).name} is not closed`);
  return [...open[0].inner, template.slice(at)];
}

function lookUp(name, views) {
  if (name === ".") return views[0];
  for (const view of views) {
    const value = name.split(".").reduce((each, key) => each?.[key], name.includes(".") || typeof view === "object" ? view : {});
    if (value !== undefined) return value;
  }
  const [, kind, path] = /^(env|flow|global)(?:\[\w+\])?\.(.+)/.exec(name) ?? [];
  return kind && valueOf({ kind, value: path }, views.at(-1));
}

function filled(pieces, views, isJson = false) {
  return pieces.map((piece) => {
    if (typeof piece === "string") return piece;
    let value = lookUp(piece.name, views);
    const each = Array.isArray(value) ? value : value ? [value] : [];
    if (piece.sign === "^") return each.length ? "" : filled(piece.inner, views, isJson);
    if (piece.sign === "#") return each.map((view) => filled(piece.inner, value === true ? views : [view, ...views])).join("");
    if (isJson && typeof value === "string") value = value.replace(/[\\\n\t\r\f\b]/g, (sign) => JSON.stringify(sign).slice(1, -1));
    return piece.sign ? String(value ?? "") : String(value ?? "").replace(/[&<>"'/`=]/g, (sign) => ESCAPED[sign]);
  }).join("");
}
