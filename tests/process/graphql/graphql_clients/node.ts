// The node that the test has started.
export const url = `${process.env.THAIYYAL_NODE}/v1/graphql`;
export const headers = { Authorization: `Bearer ${process.env.THAIYYAL_API_TOKEN}` };

export function tell(found: unknown): void {
  console.log(JSON.stringify(found));
}
