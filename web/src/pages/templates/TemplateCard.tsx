/** A template's card in the gallery, with its graph, requirements and signer. */

import { BadgeCheck } from "lucide-react"
import { memo } from "react"
import { pluralize } from "../../format"
import { boundingBox, HEIGHT, singleRowLayout, autoLayout } from "../../graph/layout"
import { iconOf } from "../../graph/StepNode"
import { type TemplateSummary, templateHref } from "../../templates/types"

const BUILT_IN = "built-in"

export const TemplateCard = ({ card }: { card: TemplateSummary }) => (
  <li className="card template-card">
    <GraphThumbnail graph={card.graph} hash={card.hash} />
    <h2>
      <a href={templateHref(card)}>{card.title}</a>
    </h2>
    <p className="hint">{card.description}</p>
    {card.withdrawn && <p className="bad">Withdrawn: {card.withdrawn}</p>}
    <footer>
      <div className="tags">
        {card.needs.systems.map((system) => (
          <span key={system} className="tag">
            {system}
          </span>
        ))}
        <small>{pluralize(card.graph.steps_total, "step")}</small>
      </div>
      <div className="tags">
        <Readiness of={card} />
        <small>
          <Signer of={card} />
        </small>
      </div>
    </footer>
  </li>
)

const REQUIREMENT_LABELS = { package: "integration", connection: "connection", python: "Python step" }

export function Readiness({ of: { ready, missing, withdrawn } }: { of: TemplateSummary }) {
  if (withdrawn) return null
  const counts = Object.entries(REQUIREMENT_LABELS).flatMap(([kind, word]) => {
    const found = missing.filter((one) => one.kind === kind).length
    return found ? pluralize(found, word) : []
  })
  return (
    <span className={`status is-${ready ? "completed" : "pending"}`}>
      <i aria-hidden="true" />
      {ready ? "Ready" : `Needs ${counts.join(", ")}`}
    </span>
  )
}

/** Show the catalogue and signer. A key's comment is free text, so only the fingerprint identifies the key. */
export const Signer = ({ of: { catalogue, signer } }: { of: TemplateSummary }) =>
  signer ? (
    <span title={signer.fingerprint}>
      {catalogue}, <BadgeCheck size={12} aria-hidden="true" /> signed by{" "}
      {signer.comment || signer.fingerprint.slice(0, 19)}
    </span>
  ) : catalogue === BUILT_IN ? (
    catalogue
  ) : (
    `${catalogue}, not signed`
  )

const X_SCALE = 0.36 // steps are unlabelled squares in a thumbnail
const ROW_WIDTH_MAX = 3200 // about twelve steps
const VIEW_SIZE_MIN = { width: 640, height: 200 } // stops a tiny graph from filling the card
const WRAP_AREA = { width: 640, height: 260 } // the shape of a thumbnail, before `X_SCALE`
const ICON_SIZE = 28

const GraphThumbnail = memo(
  ({ graph: { nodes, edges } }: Pick<TemplateSummary, "graph" | "hash">) => {
    const bare = nodes.map(({ id }) => ({ id }))
    const line = singleRowLayout(bare, edges)
    const positions = [...line.values()].some(({ x }) => x > ROW_WIDTH_MAX)
      ? autoLayout(bare, edges, 2, undefined, WRAP_AREA)
      : line
    const boxes = new Map(
      [...positions].map(([id, { x, y }]) => [id, { x: x * X_SCALE, y, width: HEIGHT, height: HEIGHT }]),
    )
    if (!boxes.size) return <div className="sketch" />
    const all = boundingBox([...boxes.values()])
    const [width, height] = [
      Math.max(all.width + 40, VIEW_SIZE_MIN.width),
      Math.max(all.height + 40, VIEW_SIZE_MIN.height),
    ]
    const view = [all.x - (width - all.width) / 2, all.y - (height - all.height) / 2, width, height]
    const paths = edges.map(({ source, target }) => {
      const [from, to] = [boxes.get(source), boxes.get(target)]
      if (!from || !to) return ""
      const [x, y, endY] = [from.x + HEIGHT, from.y + HEIGHT / 2, to.y + HEIGHT / 2]
      if (to.x < x) return `M${x} ${y}h16V${endY - HEIGHT}H${to.x - 16}V${endY}h16` // wraps to the next row
      return `M${x} ${y}C${(x + to.x) / 2} ${y} ${(x + to.x) / 2} ${endY} ${to.x} ${endY}`
    })
    return (
      <svg className="sketch" viewBox={view.join(" ")} aria-hidden="true">
        <path d={paths.join("")} />
        {nodes.map(({ id, type }) => {
          const [{ x, y }, Icon] = [boxes.get(id)!, iconOf(type)]
          return (
            <g key={id} transform={`translate(${x} ${y})`} className={/\.|^http/.test(type) ? "outward" : ""}>
              <rect width={HEIGHT} height={HEIGHT} rx={12} />
              <Icon size={ICON_SIZE} x={(HEIGHT - ICON_SIZE) / 2} y={(HEIGHT - ICON_SIZE) / 2} />
            </g>
          )
        })}
      </svg>
    )
  },
  (one, other) => one.hash === other.hash,
)
