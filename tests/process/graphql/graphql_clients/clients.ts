// Each library as its own manual sets it up, behind one function.
import { ApolloClient, ApolloLink, HttpLink, InMemoryCache } from "@apollo/client";
import { GraphQLWsLink } from "@apollo/client/link/subscriptions";
import type { TypedDocumentNode } from "@graphql-typed-document-node/core";
import * as urql from "@urql/core";
import { getOperationAST, print } from "graphql";
import * as sse from "graphql-sse";
import * as ws from "graphql-ws";
import { Observable, from, map } from "rxjs";
import { headers, url } from "./node.js";

/** The `data` of each answer. It completes or fails as the library says that the operation has. */
export type Run = <Data, Variables extends Record<string, unknown>>(
  document: TypedDocumentNode<Data, Variables>,
  variables: NoInfer<Variables>,
) => Observable<Data>;

const atOnce = async () => {}; // in place of pauses of seconds between the five attempts
const kindOf = (document: TypedDocumentNode<any, any>) => getOperationAST(document)!.operation;

function dataOf<Data>(answer: { data?: unknown; errors?: unknown; error?: unknown }): Data {
  if (answer.errors ?? answer.error) throw answer.errors ?? answer.error;
  return answer.data as Data;
}

function socket(): ws.Client {
  return ws.createClient({
    url: url.replace(/^http/, "ws"),
    connectionParams: headers,
    retryWait: atOnce,
  });
}

function plain(client: ws.Client | sse.Client): Run {
  return (document, variables) =>
    new Observable<object>((sink) => client.subscribe({ query: print(document), variables }, sink)).pipe(
      map((answer) => dataOf(answer)),
    );
}

export function apollo(cache = new InMemoryCache()): ApolloClient {
  const link = ApolloLink.split(
    ({ operationType }) => operationType === "subscription",
    new GraphQLWsLink(socket()),
    new HttpLink({ uri: url, headers }),
  );
  return new ApolloClient({ link, cache });
}

function byApollo(client: ApolloClient): Run {
  return (query: TypedDocumentNode<any, any>, variables) => {
    const answers: Observable<object> =
      kindOf(query) === "subscription"
        ? client.subscribe({ query, variables })
        : kindOf(query) === "mutation"
          ? from(client.mutate({ mutation: query, variables }))
          : from(client.query({ query, variables }));
    return answers.pipe(map((answer) => dataOf(answer)));
  };
}

/** Queries go by GET, and subscriptions as an event stream that urql reads itself. */
function byUrql(): Run {
  const exchanges = [urql.cacheExchange, urql.fetchExchange];
  const client = new urql.Client({ url, exchanges, fetchOptions: { headers }, fetchSubscriptions: true });
  return (document: TypedDocumentNode<any, any>, variables) =>
    new Observable<urql.OperationResult>((sink) => {
      let last: unknown;
      return client[kindOf(document)](document, variables).subscribe((answer) => {
        if (answer.error || answer.data !== last) sink.next(answer); // the end of a stream repeats its last data
        last = answer.data;
        if (!answer.hasNext) sink.complete();
      }).unsubscribe;
    }).pipe(map((answer) => dataOf(answer)));
}

export const clients: Record<string, () => Run> = {
  "graphql-ws": () => plain(socket()),
  "graphql-sse": () => plain(sse.createClient({ url, headers, retry: atOnce })),
  apollo: () => byApollo(apollo()),
  urql: byUrql,
};
