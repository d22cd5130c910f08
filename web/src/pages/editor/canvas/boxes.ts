/** The room that steps and notes take on the canvas. */

import { type Box, bySource, heightOf, levelOf, portsOf, WIDTH } from "../../../graph/layout"
import type { Drawing } from "../drawing"
import { type Note, notesOf } from "./notes"

export function boxesOf({ steps, edges, rest }: Drawing): Map<string, Box> {
  const leaving = bySource(edges)
  return new Map(
    steps.map(({ id, position: { x, y }, data }) => {
      const height = heightOf(portsOf(data.node, leaving.get(id) ?? [], levelOf(rest)))
      return [id, { x, y, width: WIDTH, height }]
    }),
  )
}

export const boxOfNote = ({ position: { x, y }, width, height }: Note): Box => ({ x, y, width, height })

export const takenOf = (drawing: Drawing) => [
  ...boxesOf(drawing).values(),
  ...notesOf(drawing.rest).map(boxOfNote),
]
