// Nothing waits here: each message gets the moment at which it is due.
const memory = store("memory");
let held = [], earliest = Infinity, tick;

function release(isDue) {
  const moment = now;
  for (const [index, each] of held.entries()) {
    if (isDue(each, index)) out[0].push({ at: Math.min(each.at, moment), order: each.order, msg: each.msg });
  }
  held = held.filter((each, index) => !isDue(each, index));
  earliest = held.reduce((least, each) => Math.min(least, each.at), Infinity);
}

function until(moment) {
  now = moment;
  if (earliest <= moment) release((each) => each.at <= moment);
}

function hold(msg) {
  const interval = settings.takes_rate && parseFloat(msg.rate) >= 0 ? parseFloat(msg.rate) : settings.interval_ms;
  let at = now;
  if (settings.mode === "delay") at += settings.wait_ms;
  if (settings.mode === "delayv") at += Number.isNaN(parseFloat(msg.delay)) ? settings.wait_ms : Math.max(0, parseFloat(msg.delay));
  if (settings.mode === "random") at += settings.least_ms + Math.random() * (settings.most_ms - settings.least_ms);
  if (settings.mode === "rate") {
    at = Math.max(now, memory.free_at ?? 0);
    if (settings.drops && at > now) return send(msg, 1);
    memory.free_at = at + interval;
  }
  if (settings.mode === "timed" || settings.mode === "queue") {
    if (!has(msg, "topic")) msg.topic = "_none_";
    const earlier = held.find((each) => each.msg.topic === msg.topic);
    if (earlier) return send(earlier.msg, 1), (earlier.msg = msg);
    tick ??= now;
    at = tick + interval * (Math.floor((now - tick) / interval) + 1);
    if (settings.mode === "queue" && held.length) at = held.at(-1).at + interval;
  }
  held.push({ at, order, msg });
  earliest = Math.min(earliest, at);
}

function take(msg) {
  if (has(msg, "reset")) return (held = []), delete memory.free_at;
  if (!has(msg, "flush") || Object.keys(msg).length > 2) hold(settings.mode === "rate" ? { ...msg, flush: undefined } : msg);
  if (has(msg, "flush")) release((_, index) => typeof msg.flush !== "number" || index < Math.floor(msg.flush));
}
return takeAll({ take, until });
