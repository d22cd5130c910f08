/** Shows a page of the manual. `#/manual/guides/webhooks?section=limits` is docs/guides/webhooks.md#limits. */

import { useEffect, useMemo, useRef } from "react"
import { apiFetch, type get } from "../../api"
import { Empty, ProblemNote } from "../../components/basics"
import { Markdown } from "../../components/markdown/Markdown"
import { useQuery } from "../../live"
import { href, useRoute } from "../../route"
import { parsePage, resolveLink, sectionId } from "./source"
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
  useEffect(() => {
    const target = document.getElementById(sectionId(section)) ?? page.current
    target?.scrollIntoView()
    page.current?.closest("main")?.focus({ preventScroll: true }) // The arrow keys then scroll the page.
  }, [blocks, section])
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
      {path !== "index" && <a href={href(["manual"])}>Manual</a>}
      <ProblemNote problem={error} />
      <article className="markdown">
        <Markdown blocks={blocks} resolve={(target) => resolveLink(path, target)} />
      </article>
    </div>
  )
}
