/** Exports the canvas as a self-contained SVG file in light colours, with no scripts or external resources. */

import { routeEdges } from "../../../graph/edgeRouting"
import { finallyOf, handlersByStep, isUndoEdge } from "../../../graph/handlers"
import {
  boundingBox,
  groupBySource,
  renderedPortOf,
  ERROR_LABEL,
  ERROR_PORT,
  gapAfter,
  heightOf,
  languageVersionOf,
  portPosition,
  portName,
  portsInOrder,
  UNDO_LABEL,
  WIDTH,
} from "../../../graph/layout"
import { type EditorGraph, labelOf } from "../editorGraph"
import { boxOfNote } from "./boxes"
import { foldedBodies, hiddenSteps } from "./loopFolding"
import { type Note, notesOf } from "./notes"

const MARGIN = 48
const NOTE_LINE_HEIGHT = 18
const CHAR_WIDTH = 7 // approximate, at 13 px
const [TEXT, MUTED, STROKE] = ["#181c25", "#586173", "#b4bbc8"]

/** Escape text for XML, and replace the characters that XML cannot represent. */
const escapeXml = (text: string) =>
  text
    .replace(/[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\u{10000}-\u{10ffff}]/gu, "\ufffd")
    .replace(/[<>&"']/g, (character) => `&#${character.charCodeAt(0)};`)

function truncate(text: string, charsMax: number): string {
  const all = [...text]
  return all.length > charsMax ? `${all.slice(0, charsMax - 1).join("")}…` : text
}

const svgText = (text: string, x: number, y: number, attributes: string) =>
  `<text x="${x}" y="${y}" ${attributes}>${escapeXml(text)}</text>`

function svgNote({ text, position: { x, y }, width, height }: Note): string {
  const charsMax = Math.max(1, Math.floor((width - 20) / CHAR_WIDTH))
  const line = new RegExp(`.{1,${charsMax}}(?:\\s|$)|.{${charsMax}}`, "gu")
  const lines = text.split("\n").flatMap((paragraph) => paragraph.match(line) ?? [""])
  const shown = lines.slice(0, Math.max(1, Math.floor((height - 12) / NOTE_LINE_HEIGHT)))
  if (shown.length < lines.length) shown.push(`${shown.pop()!.trimEnd()}…`)
  return [
    `<rect x="${x}" y="${y}" width="${width}" height="${height}" rx="8" fill="#fff8dc" stroke="#e6d69a"/>`,
    ...shown.map((one, index) =>
      svgText(one.trimEnd(), x + 10, y + 21 + index * NOTE_LINE_HEIGHT, `fill="${TEXT}"`),
    ),
  ].join("")
}

export function exportSvg(graph: EditorGraph, title: string): string {
  const level = languageVersionOf(graph.rest)
  const [outgoing, folds, hidden] = [groupBySource(graph.edges), foldedBodies(graph), hiddenSteps(graph)]
  const positions = new Map(graph.steps.map(({ id, position }) => [id, position]))
  const steps = new Map(
    graph.steps
      .filter(({ id }) => !hidden.has(id))
      .map(({ id, position: { x, y }, data: { node } }) => {
        const ports = portsInOrder(node, outgoing.get(id) ?? [], level, (other) => positions.get(other))
        const isErrorJoined =
          !ports.includes(ERROR_PORT) && outgoing.get(id)?.some((edge) => edge.sourceHandle === ERROR_PORT)
        const isUndoJoined = outgoing.get(id)?.some(isUndoEdge)
        return [
          id,
          {
            node,
            ports,
            isErrorJoined,
            isUndoJoined,
            x,
            y,
            height: heightOf(ports),
            width: WIDTH + gapAfter(ports),
          },
        ]
      }),
  )
  const notes = notesOf(graph.rest)
  const ends = graph.edges.map((edge) => {
    const source = steps.get(edge.source)?.node ?? { id: edge.source }
    return { ...edge, sourceHandle: renderedPortOf(edge, source, level) }
  })
  const edges = [...routeEdges(steps, ends)].map(
    ([edge, { path }]) =>
      `<path d="${path}" fill="none" stroke="${STROKE}" stroke-width="1.5"${isUndoEdge(edge) ? ' stroke-dasharray="5 4"' : ""} marker-end="url(#tip)"/>`,
  )
  const small = (colour: string) => `font-size="11" fill="${colour}"`
  const onLine = (colour: string) => `${small(colour)} stroke="#fff" stroke-width="5" paint-order="stroke"`
  const handlers = handlersByStep(graph.edges, finallyOf(graph.rest))
  const boxes = [...steps].map(([id, { node, ports, isErrorJoined, isUndoJoined, x, y, height }]) => {
    const below = `${node.type ?? ""}${folds.get(id)?.size ? ` · ${folds.get(id)!.size} collapsed` : ""}`
    const named = ports.filter((port) => portName(port, ports))
    return [
      `<rect x="${x}" y="${y}" width="${WIDTH}" height="${height}" rx="10" fill="#fff" stroke="${STROKE}"/>`,
      svgText(
        truncate(`${labelOf(node)}`, 24),
        x + 14,
        y + height / 2 - 3,
        `font-weight="600" fill="${TEXT}"`,
      ),
      svgText(truncate(below, 28), x + 14, y + height / 2 + 13, small(MUTED)),
      ...named.map((port) =>
        svgText(portName(port, ports), x + WIDTH + 8, y + portPosition(port, ports).y + 4, onLine(MUTED)),
      ),
      isErrorJoined
        ? svgText(ERROR_LABEL.text, x + WIDTH / 2 - ERROR_LABEL.width, y + height + 14, onLine(MUTED))
        : "",
      isUndoJoined ? svgText(UNDO_LABEL.text, x - 6, y + height + 14, onLine(MUTED)) : "",
      handlers.has(id) ? svgText(handlers.get(id)!.phase, x + 10, y + 4, onLine(MUTED)) : "",
    ].join("")
  })
  const taken = [...steps.values(), ...notes.map(boxOfNote)]
  const all = taken.length ? boundingBox(taken) : { x: 0, y: 0, width: 0, height: 0 }
  const [x, y, width, height] = [
    all.x - MARGIN,
    all.y - MARGIN,
    all.width + 2 * MARGIN,
    all.height + 2 * MARGIN,
  ]
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" viewBox="${x} ${y} ${width} ${height}" width="${width}" height="${height}" role="img" font-family="Inter, system-ui, sans-serif" font-size="13">`,
    `<title>${escapeXml(title)}</title>`,
    `<marker id="tip" viewBox="0 0 6 6" refX="6" refY="3" markerWidth="5" markerHeight="5" orient="auto"><path d="M0 0L6 3L0 6z" fill="${STROKE}"/></marker>`,
    `<rect x="${x}" y="${y}" width="${width}" height="${height}" fill="#fff"/>`,
    ...notes.map(svgNote),
    ...edges,
    ...boxes,
    "</svg>\n",
  ].join("\n")
}
