/** The main menu. On a phone, it is a bar with the most used pages and a button that opens the rest. */

import { Menu, Search, X } from "lucide-react"
import { type ReactNode, useEffect } from "react"
import icon from "../icon.svg"
import { PAGES, SECTIONS } from "../pages"
import { HOME, href, useRoute } from "../route"
import { useSession } from "../session"

const PHONE_BAR = [HOME, "workflows", "executions", "approvals"]

interface NavigationProps {
  /** Whether the full menu is open on a phone. */
  isOpen: boolean
  onToggle: (isOpen: boolean) => void
  onSearch: () => void
  /** The cluster status, which shares a row with the icon links. */
  status: ReactNode
  /** The controls at the end of the menu. */
  children: ReactNode
}

export function Navigation({ isOpen, onToggle, onSearch, status, children }: NavigationProps) {
  const route = useRoute()
  const { permissions } = useSession().who
  const pages = PAGES.filter(({ icon, may }) => icon && permissions.includes(may))
  useEffect(() => onToggle(false), [route, onToggle])
  const link = ({ name, title, icon, Count }: (typeof PAGES)[number], isIconOnly = false) => {
    const Icon = icon!
    return (
      <a
        key={name}
        href={href([name])}
        className={isIconOnly ? "button icon quiet" : PHONE_BAR.includes(name) ? "in-bar" : undefined}
        title={isIconOnly ? title : undefined}
        aria-current={name === route.parts[0] ? "page" : undefined}
        onClick={() => onToggle(false)} // The route does not change if this is the current page.
      >
        <Icon size={16} aria-hidden="true" />
        <span className={isIconOnly ? "unseen" : undefined}>{title}</span>
        {Count && <Count />}
      </a>
    )
  }
  return (
    <nav
      aria-label="Pages"
      className={isOpen ? "open" : undefined}
      onKeyDown={({ key }) => key === "Escape" && onToggle(false)}
    >
      <a className="brand" href={href([HOME])}>
        <img src={icon} alt="" width="22" height="22" />
        <span>Thaiyyal</span>
      </a>
      <button className="search" onClick={onSearch}>
        <Search size={14} aria-hidden="true" />
        <span>Go to…</span>
        <kbd>Ctrl K</kbd>
      </button>
      <div className="pages">
        {pages.filter(({ name }) => name === HOME).map((page) => link(page))}
        {SECTIONS.map((section) => {
          const members = pages.filter((page) => page.section === section)
          return (
            members.length > 0 && (
              <div key={section} role="group" aria-label={section}>
                <small aria-hidden="true">{section}</small>
                {members.map((page) => link(page))}
              </div>
            )
          )
        })}
      </div>
      <div className="foot">
        <div className="utilities">
          {status}
          {pages.filter(({ name, section }) => !section && name !== HOME).map((page) => link(page, true))}
        </div>
        {children}
      </div>
      <button className="quiet menu-toggle" aria-expanded={isOpen} onClick={() => onToggle(!isOpen)}>
        {isOpen ? <X size={16} aria-hidden="true" /> : <Menu size={16} aria-hidden="true" />}
        Menu
      </button>
    </nav>
  )
}
