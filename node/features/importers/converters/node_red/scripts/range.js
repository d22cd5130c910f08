let [from, to] = [settings.from.map(Number), settings.to.map(Number)];
if (from[0] > from[1]) [from, to] = [from.reverse(), to.reverse()];
if (settings.rounds) to = [Math.ceil(to[0]), Math.floor(to[1])];
const [low, high] = from, width = high - low;

function take(msg) {
  const given = get(msg, settings.property);
  if (given === undefined) return send(msg);
  let number = Number(given);
  if (Number.isNaN(number) || (settings.outside === "drop" && (number < low || number > high))) return;
  if (settings.outside === "clamp") number = Math.min(high, Math.max(low, number));
  if (settings.outside === "roll") number = low + ((((number - low) % width) + width) % width);
  const scaled = to[0] + ((number - low) / width) * (to[1] - to[0]);
  put(msg, settings.property, settings.rounds ? Math.round(scaled) : scaled);
  send(msg);
}
return takeAll({ take });
