/** The bounding boxes of steps and notes on the canvas. */

import { type Box, groupBySource, heightOf, languageVersionOf, portsOf, WIDTH } from "../../../graph/layout"
import type { EditorGraph } from "../editorGraph"
import { type Note, notesOf } from "./notes"

export function stepBoxes({ steps, edges, rest }: EditorGraph): Map<string, Box> {
  const outgoing = groupBySource(edges)
  return new Map(
    steps.map(({ id, position: { x, y }, data }) => {
      const height = heightOf(portsOf(data.node, outgoing.get(id) ?? [], languageVersionOf(rest)))
      return [id, { x, y, width: WIDTH, height }]
    }),
  )
}

export const boxOfNote = ({ position: { x, y }, width, height }: Note): Box => ({ x, y, width, height })

export const occupiedBoxes = (graph: EditorGraph) => [
  ...stepBoxes(graph).values(),
  ...notesOf(graph.rest).map(boxOfNote),
]
