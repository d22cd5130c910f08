// node broken.js EXECUTION: every client follows the changes, and the events of an execution that does not end.
// One line when all have had a message, and one with how each subscription has ended.
import type { Observable } from "rxjs";
import { clients } from "./clients.js";
import { ChangesDocument, EventsDocument } from "./generated.js";
import { tell } from "./node.js";

const streams = Object.entries(clients).flatMap(([name, make]): [string, Observable<unknown>][] => [
  [`${name} changes`, make()(ChangesDocument, {})],
  [`${name} events`, make()(EventsDocument, { id: process.argv[2] })],
]);
const silent = new Set(streams.map(([name]) => name));

const ends = streams.map(
  ([name, messages]) =>
    new Promise<[string, string]>((resolve) =>
      messages.subscribe({
        next: () => silent.delete(name) && silent.size === 0 && tell("following"),
        error: (why) => resolve([name, `failed: ${why.code ?? why.message}`]),
        complete: () => resolve([name, "complete"]),
      }),
    ),
);
tell(Object.fromEntries(await Promise.all(ends)));
