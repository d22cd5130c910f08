/**
 * The registry of console pages.
 *
 * Each folder with a `Page.tsx` is a page, at any depth. The folder's own name is the route, unless the page sets
 * `route`: `integrations/connections/` handles all URLs that start with `#/connections`.
 *
 * `Page.tsx` exports `page` and, as its default, the component. The component's `id` is the part of the URL after the
 * route.
 */

import type { LucideIcon } from "lucide-react"
import type { FC } from "react"
import type { Permission } from "../session"

export const SECTIONS = ["Build", "Operate", "Insights", "Admin"] as const

export interface Page {
  place: number // sort order, lowest first
  section?: (typeof SECTIONS)[number] // the group in the menu; without one, the page is an icon below the menu
  title: string
  keywords?: string // other names under which the command palette finds the page
  route?: string // The first segment of the page's URL. The default is the name of its folder.
  key?: string // keyboard shortcut, pressed after "g"
  icon?: LucideIcon // a page without an icon appears in the command palette, but not in the navigation
  may: Permission // links to the page are hidden from users without this permission
  Count?: FC // navigation badge with the number of pending items
  Alarm?: FC // banner shown above every page while this page needs attention
}

const pages = import.meta.glob<Page>("./**/Page.tsx", { eager: true, import: "page" })
const contents = import.meta.glob<FC<{ id?: string }>>("./**/Page.tsx", { eager: true, import: "default" })

export const PAGES = Object.entries(pages)
  .map(([path, page]) => ({ ...page, name: page.route ?? path.split("/").at(-2)!, Content: contents[path] }))
  .sort((one, other) => one.place - other.place)
