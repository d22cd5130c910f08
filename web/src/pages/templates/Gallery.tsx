/** The templates of all catalogues, with search as you type. The query and filters are stored in the URL. */

import { useEffect, useState } from "react"
import { count, formatTime, pluralize } from "../../format"
import { useQuery } from "../../live"
import { renderInlineCode, Empty, ProblemNote } from "../../components/basics"
import { href, updateQueryParams, useRoute } from "../../route"
import type { TemplateSummary } from "../../templates/types"
import { TemplateCard } from "./TemplateCard"

const PAGE_SIZE = 36
const DEBOUNCE_MS = 120 // browsers limit how often the URL can change
const CHIPS_MAX = 10 // until the user expands the list
const FILTERS = ["q", "system", "tag", "catalogue", "ready"]

interface Facet {
  name: string
  count: number
}

interface SearchResult {
  templates: TemplateSummary[]
  total: number
  /** Whether the results match only some of the words, because no template matches all. */
  partial: boolean
  facets: Record<"systems" | "tags" | "catalogues", Facet[]>
  next_cursor: string | null
}

interface Catalogue {
  name: string
  expired: boolean
  taken_at: string | null
  problem: string | null
}

export function Gallery() {
  const { query } = useRoute()
  const filters = new URLSearchParams([...query].filter(([name]) => FILTERS.includes(name)))
  const path = `/v1/templates?limit=${PAGE_SIZE}${filters.size ? `&${filters}` : ""}`
  const { data, error } = useQuery<SearchResult>(path, { gap_ms: 5000 })
  const catalogues = useQuery<{ catalogues: Catalogue[] }>("/v1/catalogues", { gap_ms: 5000 }).data
    ?.catalogues
  // Show the previous cards until the new results arrive.
  const [last, setLast] = useState<{ path: string; found: SearchResult }>()
  if (data && data !== last?.found) setLast({ path, found: data })
  const shown = data || !error ? last : undefined
  const found = shown?.found
  const systems = new Set(found?.facets.systems.map(({ name }) => name))
  const catalogue = query.get("catalogue") ?? ""
  const names = new Set([...(catalogues ?? []).map(({ name }) => name), ...(catalogue ? [catalogue] : [])])
  return (
    <div className="page gallery">
      <header className="top">
        <h1>Templates</h1>
      </header>
      <div className="filters">
        <Search text={query.get("q") ?? ""} />
        {(names.size > 1 || catalogue) && (
          <select
            aria-label="Catalogue"
            value={catalogue}
            onChange={({ target }) => updateQueryParams({ catalogue: target.value })}
          >
            <option value="">All catalogues</option>
            {[...names].map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        )}
        <button
          aria-pressed={query.has("ready")}
          title="Show only templates whose integrations and connections you already have"
          onClick={() => updateQueryParams({ ready: query.has("ready") ? undefined : "1" })}
        >
          Ready to run
        </button>
        <span className="hint" role="status">
          {found && pluralize(found.total, "template")}
          {found?.partial && ` matching some of your words`}
        </span>
      </div>
      <div className="facets">
        <FacetChips title="System" name="system" facets={found?.facets.systems ?? []} />
        <FacetChips
          title="Tag"
          name="tag"
          facets={found?.facets.tags.filter(({ name }) => !systems.has(name)) ?? []}
        />
      </div>
      {catalogues?.map((one) => (
        <CatalogueWarning key={one.name} of={one} />
      ))}
      <ProblemNote problem={error} />
      {found?.total === 0 ? (
        <Empty title="No matching templates">
          <a className="button" href={href(["templates"])}>
            Show all templates
          </a>
        </Empty>
      ) : (
        shown && (
          <ul className="cards" aria-label="Templates" aria-busy={!data}>
            <Cards {...shown} />
          </ul>
        )
      )}
    </div>
  )
}

function Search({ text }: { text: string }) {
  const [typed, setTyped] = useState<string>() // until the URL is updated
  if (typed === text) setTyped(undefined)
  useEffect(() => {
    if (typed === undefined) return
    const timer = setTimeout(() => updateQueryParams({ q: typed }), DEBOUNCE_MS)
    return () => clearTimeout(timer)
  }, [typed])
  return (
    <input
      type="search"
      data-filter=""
      maxLength={200}
      aria-label="Search templates"
      placeholder="Search templates, such as “rows to spreadsheet”"
      value={typed ?? text}
      onChange={({ target }) => setTyped(target.value)}
    />
  )
}

/** The filter buttons of one facet. A template must match all selected values. */
function FacetChips({ title, name, facets }: { title: string; name: string; facets: Facet[] }) {
  const chosen = useRoute().query.get(name)?.split(",").filter(Boolean) ?? []
  const [isAll, setAll] = useState(false)
  const others = chosen.filter((one) => !facets.some((facet) => facet.name === one))
  const shown = [
    ...others.map((one) => ({ name: one, count: 0 })),
    ...facets.filter((facet, index) => isAll || index < CHIPS_MAX || chosen.includes(facet.name)),
  ]
  const toggle = (one: string) =>
    updateQueryParams({
      [name]: (chosen.includes(one) ? chosen.filter((each) => each !== one) : [...chosen, one]).join(),
    })
  if (!shown.length) return null
  return (
    <div className="facet" role="group" aria-label={title}>
      <span className="hint" aria-hidden="true">
        {title}
      </span>
      <div className="chips">
        {shown.map((facet) => (
          <button
            key={facet.name}
            aria-pressed={chosen.includes(facet.name)}
            onClick={() => toggle(facet.name)}
          >
            {facet.name} {facet.count > 0 && <small>{count(facet.count)}</small>}
          </button>
        ))}
        {facets.length > CHIPS_MAX && (
          <button className="hint" aria-expanded={isAll} onClick={() => setAll(!isAll)}>
            {isAll ? "Show fewer" : "Show all"}
          </button>
        )}
      </div>
    </div>
  )
}

const CatalogueWarning = ({ of: { name, problem, expired, taken_at } }: { of: Catalogue }) =>
  (problem || expired) && (
    <p className="note wait">
      <strong>
        {problem
          ? `The last refresh of the catalogue ${name} failed:`
          : `The index of the catalogue ${name} has expired.`}
      </strong>{" "}
      {problem && renderInlineCode(problem.replace(/\.?$/, "."))} Its templates were last updated on{" "}
      {formatTime(taken_at)}.
    </p>
  )

/** One page of cards, followed by the next page or a button that loads it. */
function Cards({ path, found }: { path: string; found: SearchResult }) {
  const [expandedPath, setExpandedPath] = useState<string>()
  const cursor = expandedPath === path && found.next_cursor
  const next = useQuery<SearchResult>(cursor ? `${path}&cursor=${encodeURIComponent(cursor)}` : null, {
    gap_ms: 2000,
  })
  return (
    <>
      {found.templates.map((card) => (
        <TemplateCard key={`${card.catalogue}/${card.name}`} card={card} />
      ))}
      {next.data ? (
        <Cards path={path} found={next.data} />
      ) : (
        found.next_cursor && (
          <li className="further">
            <button onClick={() => (cursor ? next.reload() : setExpandedPath(path))}>Show more</button>
            <ProblemNote problem={next.error} />
          </li>
        )
      )}
    </>
  )
}
