/** The types of partitions and tenant moves, and their descriptions. */

export interface Partition {
  name: string
  within: string[]
  leader_id: string | null
  leader_region: string | null
  voters: { id: string; region: string; live: boolean }[]
  survives: "region" | "node" | "nothing" | null
  does_not_survive: string | null
  as_requested: boolean
  commit_ms: number | null
  tenants: number | null
  executions_live: number | null
  problem: string | null
}

export interface Tenant {
  tenant: string
  partition: string
  move: {
    source: string
    target: string
    phase: string
    ended_at: string | null
    pause_ms: number | null
    error: string | null
  } | null
}

export const isMoving = ({ move }: Tenant) => !!move && move.ended_at === null

/** Return the number of voters in each region, such as "eu 2, us 1 of 2". */
export function describeVoters({ voters }: Partition): string {
  const regions = [...new Set(voters.map(({ region }) => region))].sort()
  const texts = regions.map((name) => {
    const here = voters.filter(({ region }) => region === name)
    const live = here.filter(({ live }) => live).length
    return `${name} ${live === here.length ? live : `${live} of ${here.length}`}`.trim()
  })
  return texts.join(", ") || "?"
}

export function describeMove({ move }: Tenant): string {
  if (!move) return ""
  const { source, target, phase, pause_ms, error } = move
  const texts: Record<string, string> = {
    starting: `Starting to move to ${target}`,
    copying: `Copying to ${target}`,
    paused: `Paused until ${target} has the last changes`,
    cleaning_up: `Running in ${target}; ${source} is deleting its copy`,
    abandoning: `Abandoning the move to ${target}`,
    unknown: `Moving to ${target}, but ${source} does not respond`,
    completed: `Moved from ${source}${pause_ms === null ? "" : ` with a pause of ${pause_ms} ms`}`,
    abandoned: `The move to ${target} was abandoned`,
    recovered: `Recovered after the loss of ${target}`,
  }
  return (texts[phase] ?? phase) + (error ? `: ${error}` : "")
}
