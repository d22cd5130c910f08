/** A diagram of the nodes around the leader, in which distance represents round-trip time. */

import { type Member, statusLabel } from "./types"

const WIDTH = 340
const HEIGHT = 190
/** Keeps the names of nearby nodes clear of the labels in the middle. */
const LABEL_X_MIN = 64
const RINGS_MS = [1, 10, 100]

/** Convert a round-trip time to a radius on a log scale, from 0.1 ms at the center to 200 ms at the edge. */
const distance = (rtt_ms: number) => {
  const part = Math.log10(Math.max(0.1, Math.min(200, rtt_ms)) / 0.1) / Math.log10(2000)
  return 24 + part * (HEIGHT / 2 - 38)
}

export function NodeMap({ members }: { members: Member[] }) {
  const leader = members.find(({ vote }) => vote === "leader")
  const others = members.filter((member) => member !== leader)
  if (!leader || !others.length) return null
  return (
    <svg
      className="map"
      viewBox={`${-WIDTH / 2} ${-HEIGHT / 2} ${WIDTH} ${HEIGHT}`}
      role="img"
      aria-label="Round-trip times from the leader"
    >
      {RINGS_MS.map((ring) => (
        <g key={ring}>
          <ellipse className="ring" rx={distance(ring) * 1.6} ry={distance(ring)} />
          <text className="ring" y={distance(ring) - 3} textAnchor="middle">
            {ring} ms
          </text>
        </g>
      ))}
      {others.map((member, index) => {
        const angle = (index / others.length) * 2 * Math.PI + Math.PI / 5
        const radius = distance(member.rtt_ms ?? 200)
        const [x, y] = [Math.cos(angle) * radius * 1.6, Math.sin(angle) * radius]
        return (
          <g key={member.id} className={`is-${member.status}`}>
            <title>{`${member.id}: ${statusLabel(member.status)}, ${member.rtt_ms?.toFixed(2) ?? "?"} ms`}</title>
            <line x2={x} y2={y} strokeDasharray={member.status === "up" ? undefined : "3 4"} />
            <circle cx={x} cy={y} r={member.role === "voter" ? 6 : 4} />
            {others.length <= 20 && (
              <text
                x={Math.sign(x) * Math.max(Math.abs(x), LABEL_X_MIN)}
                y={y + (y > 0 ? 17 : -10)}
                textAnchor="middle"
              >
                {member.id}
              </text>
            )}
          </g>
        )
      })}
      <g className="is-up">
        <title>{leader.id}</title>
        <circle r={9} />
        <text y={23} textAnchor="middle" className="strong">
          leader
        </text>
      </g>
    </svg>
  )
}
