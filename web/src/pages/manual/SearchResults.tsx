/** The results of a search in the manual. */

import { Empty, More, ProblemNote } from "../../components/basics"
import type { useManualSearch } from "./useManualSearch"

const RESULTS_MAX = 30

export function SearchResults({ matches, isLoading, error }: ReturnType<typeof useManualSearch>) {
  return (
    <section className="manual-results" aria-label="Search results" aria-busy={isLoading}>
      <h1>Search results</h1>
      <ProblemNote problem={error} />
      {!matches.length && !error && (
        <Empty title={isLoading ? "Loading…" : "No section has all these words"} />
      )}
      <ol>
        {matches.slice(0, RESULTS_MAX).map(({ title, heading, target, excerpt: [before, match, after] }) => (
          <li key={target}>
            <a href={target}>{heading ? `${title} › ${heading}` : title}</a>
            <p>
              {before}
              {match && <mark>{match}</mark>}
              {after}
            </p>
          </li>
        ))}
      </ol>
      <More left={matches.length - RESULTS_MAX} of="page" />
    </section>
  )
}
