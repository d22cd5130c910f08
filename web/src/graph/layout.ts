/** Where steps stand, as they were drawn or in layers from left to right, and the ports that they have. */

import { Graph, layout } from "@dagrejs/dagre"
import type { Definition, WorkflowEdge, WorkflowNode } from "../api"

export const WIDTH = 196
export const HEIGHT = 52

const CHAR_WIDTH = 6 // width of one in the name of a port
const PORT_SPACING = 20 // from one port to the next
const PORT_NAME_MAX = 16 // letters of a port that are shown

export const GAP = { x: 56, y: 22 } // between two steps

export interface Point {
  x: number
  y: number
}

export interface Box extends Point {
  width: number
  height: number
}

export type Positions = Map<string, Point>

export const languageVersionOf = ({ language }: Definition) => (language === 2 ? 2 : 1)

export function boundingBox(boxes: Box[]): Box {
  const [x, y] = [Math.min(...boxes.map(({ x }) => x)), Math.min(...boxes.map(({ y }) => y))]
  const right = Math.max(...boxes.map(({ x, width }) => x + width))
  const bottom = Math.max(...boxes.map(({ y, height }) => y + height))
  return { x, y, width: right - x, height: bottom - y }
}

/** The place of `wanted`, or the first one below it where it touches nothing. */
export function findFreePosition(preferred: Box, taken: Box[]): Point {
  const { x, width, height } = preferred
  let { y } = preferred
  const beside = taken.filter((other) => other.x < x + width + GAP.y && x < other.x + other.width + GAP.y)
  for (const other of beside.sort((a, b) => a.y - b.y))
    if (other.y < y + height + GAP.y && y < other.y + other.height + GAP.y) y = other.y + other.height + GAP.y
  return { x: Math.round(x), y: Math.round(y) }
}

export const isPoint = (at: Partial<Point> | undefined): at is Point =>
  Number.isFinite(at?.x) && Number.isFinite(at?.y)

/** The positions of the definition. A step that has none, or that of another, stands behind one that leads to it;
 * where that is so for half of them, all get a layout. */
export function positionsOf(definition: Definition): Positions {
  const [nodes, edges, level] = [
    definition.nodes ?? [],
    definition.edges ?? [],
    languageVersionOf(definition),
  ]
  const positions: Positions = new Map()
  const cells = new Set<string>()
  for (const { id, position } of nodes) {
    if (!isPoint(position)) continue
    const cell = `${Math.round(position.x / 20)} ${Math.round(position.y / 20)}`
    if (!cells.has(cell)) positions.set(id, position)
    cells.add(cell)
  }
  if (positions.size === nodes.length) return positions
  if (positions.size * 2 <= nodes.length) return autoLayout(nodes, edges, level)
  const sizes = sizesOf(nodes, edges, level)
  const boxOf = (id: string, at: Point) => ({ ...at, width: WIDTH, height: sizes.get(id)!.height })
  const taken = [...positions].map(([id, at]) => boxOf(id, at))
  const sources = new Map(edges.map(({ source, target }) => [target, source]))
  for (const { id, position } of nodes) {
    if (positions.has(id)) continue
    const source = sources.get(id) ?? ""
    const before = positions.get(source)
    const afterSource = before ? { x: before.x + WIDTH + sizes.get(source)!.gap, y: before.y } : taken[0]
    positions.set(id, findFreePosition(boxOf(id, isPoint(position) ? position : afterSource), taken))
    taken.push(boxOf(id, positions.get(id)!))
  }
  return positions
}

type Sizes = Map<string, { height: number; gap: number }>

function sizesOf(nodes: WorkflowNode[], edges: WorkflowEdge[], level: number): Sizes {
  const outgoing = groupBySource(edges)
  return new Map(
    nodes.map((node) => {
      const ports = portsOf(node, outgoing.get(node.id) ?? [], level)
      return [node.id, { height: heightOf(ports), gap: gapAfter(ports) }]
    }),
  )
}

const DAGRE_STEPS_MAX = 300

/** In layers from left to right, every step behind those that it follows. */
export function autoLayout(nodes: WorkflowNode[], edges: WorkflowEdge[], level = 2): Positions {
  const positions = wrapIntoRows(singleRowLayout(nodes, edges, level))
  return new Map([...positions].map(([id, { x, y }]) => [id, { x: Math.round(x), y: Math.round(y) }]))
}

/** The same, however wide it gets: an edge that goes back then belongs to a cycle. */
export const singleRowLayout = (nodes: WorkflowNode[], edges: WorkflowEdge[], level = 2): Positions =>
  (nodes.length > DAGRE_STEPS_MAX ? fastLayout : dagreLayout)(nodes, edges, sizesOf(nodes, edges, level))

/** Layers by the longest way to a step, and each step near the middle of its sources: milliseconds for thousands of
 * steps, for which dagre takes seconds. Steps of a cycle, which no valid workflow has, stand in the last layer. */
function fastLayout(nodes: WorkflowNode[], edges: WorkflowEdge[], sizes: Sizes): Positions {
  const sources = new Map<string, string[]>(nodes.map(({ id }) => [id, []]))
  const targets = new Map<string, string[]>(nodes.map(({ id }) => [id, []]))
  for (const { source, target } of edges)
    if (sources.has(source) && sources.has(target)) {
      sources.get(target)!.push(source)
      targets.get(source)!.push(target)
    }
  const left = new Map([...sources].map(([id, before]) => [id, before.length]))
  const layers: string[][] = []
  for (let layer = nodes.map(({ id }) => id).filter((id) => !left.get(id)); layer.length;) {
    layers.push(layer)
    const next: string[] = []
    for (const target of layer.flatMap((id) => targets.get(id)!)) {
      left.set(target, left.get(target)! - 1)
      if (!left.get(target)) next.push(target)
    }
    layer = next
  }
  const inCycles = nodes.map(({ id }) => id).filter((id) => left.get(id))
  if (inCycles.length) layers.push(inCycles)
  const lineOf = (id: string) => sizes.get(id)!.height + GAP.y
  const linesOf = (layer: string[]) => layer.reduce((sum, id) => sum + lineOf(id), 0)
  const highest = Math.max(...layers.map(linesOf))
  const positions: Positions = new Map()
  let x = 0
  for (const layer of layers) {
    const preferred = (id: string) => {
      const heights = sources.get(id)!.flatMap((source) => positions.get(source)?.y ?? [])
      return heights.reduce((sum, y) => sum + y, 0) / (heights.length || 1)
    }
    const ordered = layer.map((id) => ({ id, y: preferred(id) })).sort((a, b) => a.y - b.y)
    let y = (highest - linesOf(layer)) / 2
    for (const { id } of ordered) {
      positions.set(id, { x, y })
      y += lineOf(id)
    }
    x += WIDTH + Math.max(...layer.map((id) => sizes.get(id)!.gap))
  }
  return positions
}

function dagreLayout(nodes: WorkflowNode[], edges: WorkflowEdge[], sizes: Sizes): Positions {
  const graph = new Graph()
  graph.setGraph({ rankdir: "LR", nodesep: GAP.y, ranksep: GAP.x, marginx: 12, marginy: 12 })
  graph.setDefaultEdgeLabel(() => ({}))
  const own = (id: string) => `step ${id}` // its tables are plain objects, and have a `constructor` already
  for (const { id } of nodes) graph.setNode(own(id), { width: WIDTH, height: sizes.get(id)!.height })
  // dagre puts the target of the last edge on top
  for (const { source, target } of edges.toReversed()) {
    if (!sizes.has(source) || !sizes.has(target)) continue
    const width = sizes.get(source)!.gap - GAP.x // for the names of its ports
    graph.setEdge(own(source), own(target), width ? { width, height: 14, labelpos: "c" as const } : {})
  }
  layout(graph)
  return new Map(
    nodes.map(({ id }) => {
      const { x, y } = graph.node(own(id))
      return [id, { x: x! - WIDTH / 2, y: y! - sizes.get(id)!.height / 2 }]
    }),
  )
}

const CANVAS_ASPECT_RATIO = 2.4 // width to height that a canvas has, about
const ROW_GAP = 70

/** A long chain as lines of a text, one below the other: in one line its steps would be too small to read. */
function wrapIntoRows(positions: Positions): Positions {
  const all = [...positions.values()]
  const width = Math.max(0, ...all.map(({ x }) => x)) + WIDTH
  const height = Math.max(0, ...all.map(({ y }) => y)) + HEIGHT
  const lines = Math.round(Math.sqrt(width / CANVAS_ASPECT_RATIO / (height + ROW_GAP)))
  if (lines < 2) return positions
  const columns = [...new Set(all.map(({ x }) => Math.round(x)))].sort((a, b) => a - b)
  const perLine = Math.ceil(columns.length / lines)
  const place = new Map(
    columns.map((x, column) => [
      x,
      { line: Math.floor(column / perLine), begin: columns[column - (column % perLine)] },
    ]),
  )
  return new Map(
    [...positions].map(([id, { x, y }]) => {
      const { line, begin } = place.get(Math.round(x))!
      return [id, { x: x - begin, y: y + line * (height + ROW_GAP) }]
    }),
  )
}

// --- ports ---

/** The port without a name: its edges are taken whenever the step has succeeded. */
export const DEFAULT_PORT = ""
/** Every step of level 2 has it. It is drawn below the step, and so is none of `portsOf`. */
export const ERROR_PORT = "error"

type OutgoingEdge = Pick<WorkflowEdge, "source" | "target" | "sourceHandle" | "condition">

export function groupBySource<Edge extends { source: string }>(edges: Edge[]): Map<string, Edge[]> {
  const outgoing = new Map<string, Edge[]>()
  for (const edge of edges) outgoing.get(edge.source)?.push(edge) ?? outgoing.set(edge.source, [edge])
  return outgoing
}

/** By the old name, too. */
export const portOf = (edge: OutgoingEdge) => edge.sourceHandle ?? edge.condition ?? null

/** The port that leads to the body of a loop. At level 1 loops have none. */
export const bodyPortOf = ({ type }: WorkflowNode, level: number) =>
  level !== 2 ? undefined : type === "for_each" ? "item" : type === "while_loop" ? "body" : undefined

/** At which port of its source an edge is drawn: `done` of a loop is the one without a name. */
export const drawnPortOf = (edge: OutgoingEdge, source: WorkflowNode, level: number) =>
  portOf(edge) || (bodyPortOf(source, level) ? "done" : DEFAULT_PORT)

function ownPortsOf(node: WorkflowNode, level: number): string[] {
  const { type } = node
  const data = node.data ?? {}
  const texts = (values: unknown[]) => values.filter((one) => one && typeof one === "string") as string[]
  const listed = (value: unknown): unknown[] => (Array.isArray(value) ? value : [])
  if (type === "condition") return ["true", "false"]
  if (type === "switch") {
    const cases = listed(data.cases) as ({ output_path?: unknown; is_default?: unknown } | null)[]
    return texts(cases.map((one) => one?.output_path || (one?.is_default && "default")))
  }
  if (level !== 2) return []
  const body = bodyPortOf(node, level)
  if (body) return [body, "done"]
  if (type === "try_catch") return [DEFAULT_PORT, ...texts([data.error_output_path])]
  if (type === "wait_signal") return ["received", "timeout"]
  if (type !== "approval") return []
  const choices = texts(listed(data.choices))
  return [
    ...(choices.length ? choices : ["approved", "rejected"]),
    ...(data.remind || data.escalate ? ["remind"] : []),
    "timeout",
  ]
}

/** The ports at the right of a step: those of its type and settings, and those that the edges `leaving` it name. There
 * is one at least, and the one without a name is the first. */
export function portsOf(node: WorkflowNode, outgoing: OutgoingEdge[], level: number): string[] {
  const named = outgoing.map((edge) => drawnPortOf(edge, node, level))
  const own = ownPortsOf(node, level)
  const ports = new Set([
    ...(!own.length || named.includes(DEFAULT_PORT) ? [DEFAULT_PORT] : []),
    ...own,
    ...named.filter((port) => level !== 2 || port !== ERROR_PORT),
  ])
  return [...ports]
}

/** The same and `error`: all by which an edge may leave. */
export const allPortsOf = (node: WorkflowNode, outgoing: OutgoingEdge[], level: number) => [
  ...new Set([...portsOf(node, outgoing, level), ...(level === 2 ? [ERROR_PORT] : [])]),
]

/** Those that have edges change places as the steps stand that they lead to, so that the lines do not cross. */
export function portsInOrder(
  node: WorkflowNode,
  outgoing: OutgoingEdge[],
  level: number,
  positionOf: (step: string) => Point | undefined,
): string[] {
  const ports = portsOf(node, outgoing, level)
  if (ports.length < 2) return ports
  const heights = new Map<string, number>()
  for (const edge of outgoing) {
    const [port, at] = [drawnPortOf(edge, node, level), positionOf(edge.target)]
    if (at && port !== DEFAULT_PORT) heights.set(port, Math.min(heights.get(port) ?? Infinity, at.y))
  }
  const used = ports.filter((port) => heights.has(port)).sort((a, b) => heights.get(a)! - heights.get(b)!)
  return ports.map((port) => (heights.has(port) ? used.shift()! : port))
}

/** Where the next step is joined: at the first port that has no edge yet, and that can be taken. */
export function nextPortOf(node: WorkflowNode, outgoing: OutgoingEdge[], level: number): string {
  const used = new Set(outgoing.map((edge) => drawnPortOf(edge, node, level)))
  const waits = node.type === "approval" || node.type === "wait_signal"
  const ports = portsOf(node, [], level).filter((port) => !waits || port !== "timeout" || node.data?.timeout)
  return ports.find((port) => !used.has(port)) ?? continuationPortOf(node, level)
}

/** By which a step goes on to what has followed in its place. */
export const continuationPortOf = (node: WorkflowNode, level: number) =>
  bodyPortOf(node, level) ? "done" : portsOf(node, [], level)[0]

/** As it is written beside the step. */
export function portName(port: string, ports: string[]): string {
  if (port === DEFAULT_PORT) return ports.length > 1 ? "always" : ""
  return port.length > PORT_NAME_MAX ? `${port.slice(0, PORT_NAME_MAX - 1)}…` : port
}

export const heightOf = (ports: string[]) => Math.max(HEIGHT, ports.length * PORT_SPACING)

/** From a step to the next: the names of its ports stand there. */
export const gapAfter = (ports: string[]) =>
  GAP.x + Math.max(...ports.map((port) => portName(port, ports).length)) * CHAR_WIDTH

/** From the upper left corner of its step. */
export function portPosition(port: string, ports: string[]): Point {
  const [place, height] = [ports.indexOf(port), heightOf(ports)]
  return place < 0 ? { x: WIDTH / 2, y: height } : { x: WIDTH, y: ((place + 0.5) * height) / ports.length }
}
