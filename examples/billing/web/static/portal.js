// Names and messages can contain anything that a user has typed, so they are inserted as text and never as HTML.
const form = document.querySelector("form");
const element = (id) => document.getElementById(id);
const item = (text) => Object.assign(document.createElement("li"), { textContent: text });
const customer = () => encodeURIComponent(form.elements.customer.value);
let stream;

async function refresh() {
  const { result, error, code } = await (await fetch(`/customers/${customer()}`)).json();
  element("status").textContent = result
    ? `Month ${result.month} of the ${result.plan} plan: ${result.state}. Credit: ${(result.credit / 100).toFixed(2)} EUR.`
    : code === "not_found" ? "There is no subscription." : error;
  const mails = await (await fetch(`/provider/mails?customer=${customer()}`)).json();
  element("mails").replaceChildren(...mails.map(item));
  return result;
}

async function follow() {
  const exists = await refresh();
  stream?.close();
  element("activity").replaceChildren();
  if (!exists) return;
  stream = new EventSource(`/customers/${customer()}/stream`);
  stream.onmessage = (event) => {
    element("activity").append(item(JSON.parse(event.data)));
    refresh();
  };
  stream.addEventListener("end", (event) => event.target.close());
}

form.elements.customer.onchange = follow;
form.onsubmit = async (event) => {
  event.preventDefault();
  const action = event.submitter.value;
  const response = await fetch(`/customers/${customer()}/${action}`, {
    method: "POST",
    headers: { "Content-Type": "application/json", "Idempotency-Key": crypto.randomUUID() },
    body: JSON.stringify(Object.fromEntries(new FormData(form))),
  });
  element("error").textContent = (await response.json()).error ?? "";
  await (action === "subscribe" ? follow() : refresh());
};
follow();
