// Puts what a step has made of each message into its place.
function take(msg) {
  put(settings.at.kind === "msg" ? msg : store(settings.at.kind), settings.at.value, answer(0), msg);
  send(msg);
}
return takeAll({ take });
