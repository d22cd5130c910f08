/** A small bar chart of started executions over time, with failures overlaid. */

import { formatTime } from "../format"

export interface Statistics {
  since: string
  part_s: number
  accepted: number[]
  completed: number[]
  failed: number[]
  is_sample: boolean
  workflows: WorkflowStatistics[]
}

interface WorkflowStatistics {
  workflow_id: string
  completed: number
  failed: number
  others: number
  p50_s: number
  p95_s: number
  p99_s: number
}

const HEIGHT = 36

export const sum = (counts: number[]) => counts.reduce((total, count) => total + count, 0)

export function ExecutionBarChart({ statistics, label }: { statistics: Statistics; label: string }) {
  const { accepted, failed, since, part_s } = statistics
  const most = Math.max(1, ...accepted, ...failed)
  const scaled = (count: number) => (count ? Math.max(2, (count / most) * HEIGHT) : 0)
  return (
    <svg
      className="bars"
      viewBox={`0 0 ${accepted.length * 4} ${HEIGHT}`}
      preserveAspectRatio="none"
      role="img"
      aria-label={label}
    >
      {accepted.map((count, part) => {
        const [all, bad] = [scaled(count), scaled(failed[part])]
        return (
          <g key={part}>
            <title>{`${formatTime(Date.parse(since) + part * part_s * 1000)}: ${count} started, ${failed[part]} failed`}</title>
            <rect className="ground" x={part * 4} width={4} height={HEIGHT} />
            <rect className="base" x={part * 4} y={HEIGHT - 1} width={4} height={1} />
            <rect className="all" x={part * 4} y={HEIGHT - all} width={3} height={all} />
            <rect className="bad" x={part * 4} y={HEIGHT - bad} width={3} height={bad} />
          </g>
        )
      })}
    </svg>
  )
}
