/** Shows a page of the manual. `#/manual/guides/webhooks?section=limits` is docs/guides/webhooks.md#limits. */

import { useEffect, useMemo, useRef, useState } from "react"
import { apiFetch, type get } from "../../api"
import { Empty, ProblemNote } from "../../components/basics"
import { Markdown } from "../../components/markdown/Markdown"
import { useQuery } from "../../live"
import { href, updateQueryParams, useRoute } from "../../route"
import { SearchResults } from "./SearchResults"
import { parsePage, resolveLink, sectionId } from "./source"
import { useManualSearch } from "./useManualSearch"
import "./page.css"

const getText = (async (path, signal) => (await apiFetch(path, { signal })).text()) as typeof get

export default function Manual() {
  const { parts, query } = useRoute()
  const path = parts.slice(1).join("/") || "index"
  const file = `/assets/manual.${encodeURIComponent(path.replaceAll("/", "."))}.md`
  const { data, error } = useQuery<string>(file, { live: false, by: getText })
  const blocks = useMemo(() => parsePage(data ?? ""), [data])
  const page = useRef<HTMLDivElement>(null)
  const section = query.get("section") ?? ""
  const field = useRef<HTMLInputElement>(null)
  const searched = query.get("search") ?? "" // It is in the URL, so that Back returns to the results.
  const [text, setText] = useState(searched)
  const search = useManualSearch(text)
  useEffect(() => {
    if (!searched || document.activeElement !== field.current) setText(searched)
  }, [searched])
  useEffect(() => {
    if (document.activeElement === field.current) return
    const target = document.getElementById(sectionId(section)) ?? page.current
    target?.scrollIntoView()
    page.current?.closest("main")?.focus({ preventScroll: true }) // The arrow keys then scroll the page.
  }, [blocks, section, search.isActive])
  if (error?.status === 404)
    return (
      <Empty title="Manual page not found">
        <a className="button" href={href(["manual"])}>
          Go to the manual
        </a>
      </Empty>
    )
  return (
    <div className="page manual" ref={page}>
      <div className="manual-bar" role="search">
        {path !== "index" && <a href={href(["manual"])}>Manual</a>}
        <input
          ref={field}
          type="search"
          data-filter=""
          aria-label="Search the manual"
          placeholder="Search the manual"
          value={text}
          onChange={({ target }) => {
            setText(target.value)
            updateQueryParams({ search: target.value })
          }}
        />
      </div>
      <ProblemNote problem={error} />
      {search.isActive ? (
        <SearchResults {...search} />
      ) : (
        <article className="markdown">
          <Markdown blocks={blocks} resolve={(target) => resolveLink(path, target)} />
        </article>
      )}
    </div>
  )
}
