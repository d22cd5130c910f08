import { createElement } from "react"
import { renderToStaticMarkup } from "react-dom/server"
import { expect, test } from "vitest"
import { Markdown } from "../../components/markdown/Markdown"
import { parsePage, resolveLink } from "./source"

const render = (path: string, source: string) =>
  renderToStaticMarkup(
    createElement(Markdown, { blocks: parsePage(source), resolve: (target) => resolveLink(path, target) }),
  )

const SOURCES = import.meta.glob<string>("../../../../docs/**/*.md", {
  eager: true,
  query: "?raw",
  import: "default",
})
const PAGES = new Map(
  Object.entries(SOURCES).map(([file, source]) => {
    const path = file.replace(/^.*?docs\/|\.md$/g, "")
    return [path, render(path, source)]
  }),
)
const RAW_SYNTAX = /(?:[`*|]|\]\(|\]\[|\]: |&lt;[!/a-z]|\\\S|^#+ |^(?:!!!|\?\?\?|===|---|&gt;|- )).{0,40}/gm

test("no page of the manual shows Markdown syntax", () => {
  expect(PAGES.size).toBeGreaterThan(100)
  const found = [...PAGES].flatMap(([path, html]) => {
    const text = html.replace(/<(pre|code)\b[^]*?<\/\1>/g, "code").replace(/<(p|td)>/g, "\n")
    return (text.replace(/<[^>]*>/g, "").match(RAW_SYNTAX) ?? []).map((match) => `${path}: ${match}`)
  })
  expect(found).toEqual([])
})

test("every link between pages of the manual leads to a page and a heading", () => {
  const broken = [...PAGES].flatMap(([path, html]) =>
    [...html.matchAll(/href="#\/manual\/([^"?]*)(?:\?section=([^"]*))?"/g)]
      .filter(
        ([, page, id]) => !PAGES.get(page)?.includes(id ? `id="section-${decodeURIComponent(id)}"` : ""),
      )
      .map(([link]) => `${path}: ${link}`),
  )
  expect(broken).toEqual([])
})

test("comments and images are hidden except in code, and HTML stays text", () => {
  expect(render("a", "<!-- a\nb -->\n![c](c.png)\n\n`<!-- d -->` <b>e</b>")).toBe(
    "<p><code>&lt;!-- d --&gt;</code> &lt;b&gt;e&lt;/b&gt;</p>",
  )
})

test("a link that leaves the manual is text", () => {
  expect(render("guides/a", "[`b`](../../README.md) [c](c.py) [d](../d.md#e)")).toBe(
    '<p><code>b</code> c <a href="#/manual/d?section=e">d</a></p>',
  )
})
