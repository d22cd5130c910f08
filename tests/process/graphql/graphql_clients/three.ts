// A mutation, a subscription and a query by each client.
import { lastValueFrom, toArray } from "rxjs";
import { type Run, clients } from "./clients.js";
import { EventsDocument, LookDocument, StartDocument } from "./generated.js";
import { tell } from "./node.js";

async function three(word: string, run: Run) {
  const started = await lastValueFrom(run(StartDocument, { workflow: "echo", inputs: { word }, key: `${Math.random()}` }));
  const id: string = started.startExecution!.id;
  const messages = await lastValueFrom(run(EventsDocument, { id }).pipe(toArray()));
  const events: [number, string][] = messages.map(({ events }) => [events.seq, events.type]);
  const { execution, usage } = await lastValueFrom(run(LookDocument, { id, day: "2026-01-31" }));

  // The types are those of the schema, and not `any`.
  execution!.createdAt satisfies string;
  usage!.since satisfies string;
  // @ts-expect-error: a Long is a number
  messages[0].events.seq satisfies string;
  // @ts-expect-error: a Value has to be looked at first
  execution!.finalOutput satisfies string;
  // @ts-expect-error: no execution has this status
  "DONE" satisfies NonNullable<typeof execution>["status"];

  return { id, events, execution, day: usage!.since };
}

const found: Record<string, unknown> = {};
for (const [name, make] of Object.entries(clients)) found[name] = await three(name, make());
tell(found);
