"""A lending library on redis-om for Python, with members in hashes and books in JSON documents."""

import sys
import time
from datetime import date

from redis_om import (
    Coordinates,
    EmbeddedJsonModel,
    Field,
    GeoFilter,
    HashModel,
    JsonModel,
    Migrator,
    NotFoundError,
    get_redis_connection,
)

TIMEOUT_S = 30
URL = f"redis://127.0.0.1:{sys.argv[1]}"
DATABASE = get_redis_connection(url=URL)
LISBON, SINTRA, PORTO = (38.72, -9.14), (38.8, -9.38), (41.15, -8.61)


class Member(HashModel, index=True):
    name: str = Field(index=True, sortable=True)
    email: str = Field(index=True)
    age: int = Field(index=True, sortable=True)
    debt: float = Field(index=True)
    active: bool = Field(index=True)
    joined: date = Field(index=True, sortable=True)
    interests: str = Field(index=True, full_text_search=True)
    home: Coordinates = Field(index=True)

    class Meta:
        database = DATABASE
        global_key_prefix = "library"


class Publisher(EmbeddedJsonModel, index=True):
    city: str = Field(index=True)
    founded: int = Field(index=True)

    class Meta:
        database = DATABASE
        embedded = True


class Copy(EmbeddedJsonModel, index=True):
    shelf: str = Field(index=True)

    class Meta:
        database = DATABASE
        embedded = True


class Book(JsonModel, index=True):
    title: str = Field(index=True, sortable=True)
    summary: str = Field(index=True, full_text_search=True)
    year: int = Field(index=True, sortable=True)
    price: float = Field(index=True, sortable=True)
    lent: bool = Field(index=True)
    topics: list[str] = Field(index=True)
    branch: Coordinates = Field(index=True)
    publisher: Publisher
    copies: list[Copy]
    note: str | None = Field(index=True, default=None)

    class Meta:
        database = DATABASE
        global_key_prefix = "library"


def equal(found, wanted):
    assert found == wanted, f"wanted {wanted!r}, found {found!r}"


def keys(models):
    return " ".join(model.pk for model in models)


def finds(query, wanted):
    """Checks the primary keys of the hits in any order, and their count."""
    equal(sorted(model.pk for model in query.all()), wanted.split())
    equal(query.count(), len(wanted.split()))


def is_missing(model, key):
    try:
        model.get(key)
    except NotFoundError:
        return True
    return False


def near(place, radius_km):
    return GeoFilter(latitude=place[0], longitude=place[1], radius=radius_km, unit="km")


def migrate():
    """Returns the actions that the migrator has run for the two main models."""
    migrator = Migrator()
    migrator.run()
    names = {Member.Meta.index_name: "Member", Book.Meta.index_name: "Book"}
    return [f"{step.action.name} {names[step.index_name]}" for step in migrator.migrations if step.index_name in names]


def expire(model):
    model.expire(1)
    deadline = time.monotonic() + TIMEOUT_S
    while not is_missing(type(model), model.pk):
        assert time.monotonic() < deadline, f"{model.key()} does not expire"
        time.sleep(0.05)


def add_members():
    fields = ("pk", "name", "email", "age", "debt", "active", "joined", "interests", "home")
    rows = [
        ("ana", "Ana Reis", "ana@a.example", 34, 0, True, date(2020, 3, 1), "sailing and old maps", LISBON),
        ("bo", "Bo Lind", "bo-l@b.example", 19, 2.5, False, date(2024, 7, 9), "cooking, maps of cities", PORTO),
        ("cy", "Cy O'Hara", "cy+1@a.example", 61, -1.25, True, date(2018, 1, 5), "old gardens", SINTRA),
        ("zoe", "Zoë Reis", "zoe@b.example", 8, 10, True, date(2025, 2, 2), "she cooks and sails", LISBON),
    ]
    return [Member(**dict(zip(fields, row, strict=True))).save() for row in rows]


def add_books():
    fields = ("pk", "title", "summary", "year", "price", "lent", "topics", "branch")
    rows = [
        ("bread", "Daily Bread", "Baking bread in a small kitchen", 2015, 18.5, True, ["food", "how-to"], LISBON),
        ("moons", "Cold Moons", "A small ship visits frozen moons", 1987, 7.25, False, ["science fiction"], PORTO),
        ("ships", "Wooden Ships", "Building ships that are small", 1999, 42, False, ["sea", "how-to"], SINTRA),
        ("tides", "About Tides", "The moon moves the sea", 2021, 30, True, ["sea", "science"], LISBON),
    ]
    publishers = [("Porto", 1950), ("New York", 1921), ("Porto", 1890), ("Oslo", 2001)]
    shelves = [["A-1", "B-2"], ["B-2"], [], ["C-3", "A-1"]]
    books = [
        Book(
            **dict(zip(fields, row, strict=True)),
            publisher=Publisher(city=city, founded=founded),
            copies=[Copy(shelf=shelf) for shelf in places],
        )
        for row, (city, founded), places in zip(rows, publishers, shelves, strict=True)
    ]
    return Book.add(books)


def search_members(members):
    find = Member.find
    equal(Member.get("cy"), members[2])
    equal(find().sort_by("name").all(), members)
    equal(sorted(Member.all_pks()), ["ana", "bo", "cy", "zoe"])

    finds(find(Member.name == "Cy O'Hara"), "cy")
    finds(find(Member.name == "zoë reis"), "zoe")
    finds(find(Member.name == "Reis"), "")
    finds(find(Member.email != "bo-l@b.example"), "ana cy zoe")
    finds(find(Member.email << ["cy+1@a.example", "zoe@b.example"]), "cy zoe")
    finds(find(Member.email >> ["cy+1@a.example", "zoe@b.example"]), "ana bo")
    finds(find(Member.name.startswith("An")), "ana")
    finds(find(Member.email.endswith("@b.example")), "bo zoe")
    finds(find(Member.name.contains("ei")), "ana zoe")

    finds(find(Member.age > 19), "ana cy")
    finds(find(Member.age >= 19, Member.age < 61), "ana bo")
    finds(find(Member.age != 34), "bo cy zoe")
    finds(find(Member.age << [8, 61]), "cy zoe")
    finds(find(Member.debt <= 0), "ana cy")
    finds(find(Member.debt == -1.25), "cy")
    finds(find(Member.joined > date(2020, 3, 1)), "bo zoe")
    finds(find(Member.active == True), "ana cy zoe")  # noqa: E712
    finds(find(Member.active == False), "bo")  # noqa: E712
    finds(find(Member.home == near(LISBON, 5)), "ana zoe")
    finds(find(Member.home == near(LISBON, 50)), "ana cy zoe")

    finds(find(Member.interests % "cook"), "bo zoe")
    finds(find(Member.interests % "gard*"), "cy")
    finds(find((Member.interests % "maps") & (Member.age > 30)), "ana")
    finds(find((Member.age < 10) | (Member.name == "Bo Lind")), "bo zoe")
    finds(find(~(Member.age < 10) & ((Member.debt > 0) | (Member.age > 60))), "bo cy")

    equal(keys(find().sort_by("age").all()), "zoe bo ana cy")
    equal(keys(find().sort_by("-joined").page(offset=1, limit=2)), "bo ana")
    equal(find().sort_by("-name").first().pk, "zoe")
    equal(find(Member.age > 60).values("name", "age").all(), [{"name": "Cy O'Hara", "age": 61}])


def search_books(books):
    find = Book.find
    equal(Book.get("tides"), books[3])
    equal(find(Book.year == 2015).all(), [books[0]])

    finds(find(Book.title == "Cold Moons"), "moons")
    finds(find(Book.topics << ["science"]), "tides")
    finds(find(Book.topics << ["how-to", "science fiction"]), "bread moons ships")
    finds(find(Book.topics >> ["sea"]), "bread moons")
    finds(find(Book.lent == True), "bread tides")  # noqa: E712
    finds(find(Book.lent == False, Book.price < 42), "moons")  # noqa: E712
    finds(find(Book.publisher.city == "New York"), "moons")
    finds(find((Book.publisher.city == "Porto") & (Book.publisher.founded < 1900)), "ships")
    finds(find(Book.copies.shelf == "A-1"), "bread tides")
    finds(find(Book.branch == near(PORTO, 100)), "moons")

    finds(find(Book.summary % "ship"), "moons ships")
    finds(find(Book.summary % '"small ship"'), "moons")
    finds(find(Book.summary % "%kitchan%"), "bread")
    finds(find(~(Book.summary % "small")), "tides")

    equal(keys(find().sort_by("title").all()), "tides moons bread ships")
    equal(keys(find(Book.year > 1990).sort_by("-price").all()), "ships tides bread")
    equal(find(Book.year < 1990).values("title", "price").all(), [{"title": "Cold Moons", "price": 7.25}])
    equal(find(Book.year > 2020).values("title", "publisher__city").all(),
          [{"title": "About Tides", "publisher__city": "Oslo"}])
    equal(find(Book.year > 2020).only("title").first().title, "About Tides")


def replace_indexes():
    """Migrates while the keys exist."""
    # If the stored hash of a schema differs, redis-om replaces the index.
    for model in (Member, Book):
        DATABASE.set(f"{model.Meta.index_name}:hash", "of an older version")
    equal(migrate(), ["DROP Member", "CREATE Member", "DROP Book", "CREATE Book"])
    equal(migrate(), [])
    deadline = time.monotonic() + TIMEOUT_S
    while any(int(DATABASE.ft(model.Meta.index_name).info()["indexing"]) for model in (Member, Book)):
        assert time.monotonic() < deadline, "the indexes do not get ready"
        time.sleep(0.05)


def change_members():
    Member.get("bo").update(age=20, interests="chess")
    finds(Member.find(Member.age == 19), "")
    finds(Member.find(Member.age == 20, Member.interests % "chess"), "bo")
    finds(Member.find(Member.interests % "maps"), "ana")
    Member.find(Member.debt > 0).update(debt=0)
    finds(Member.find(Member.debt == 0), "ana bo zoe")
    equal(Member.delete("ana"), 1)
    assert is_missing(Member, "ana")
    expire(Member.get("zoe"))
    finds(Member.find(), "bo cy")


def change_books():
    book = Book.get("ships")
    book.topics.remove("sea")
    book.copies.append(Copy(shelf="A-1"))
    book.update(note="wet", publisher__city="Oslo")
    finds(Book.find(Book.topics << ["sea"]), "tides")
    finds(Book.find(Book.copies.shelf == "A-1"), "bread ships tides")
    finds(Book.find(Book.publisher.city == "Oslo"), "ships tides")
    finds(Book.find(Book.note == "wet"), "ships")
    equal(Book.find(Book.year < 2000).delete(), 2)
    expire(Book.get("bread"))
    finds(Book.find(), "tides")


def read_pages():
    book = Book.get("tides")
    years = range(1700, 1755)
    volumes = Book.add([book.model_copy(update={"pk": f"v{year}", "year": year}) for year in reversed(years)])
    query = Book.find(Book.year < 1800).sort_by("year")
    equal(query.count(), 55)
    equal([volume.year for volume in query.all(batch_size=10)], list(years))
    equal(keys(query.page(offset=53, limit=10)), "v1753 v1754")
    equal(query.page(offset=55, limit=10), [])
    Book.delete_many(volumes)
    finds(Book.find(), "tides")


def main():
    equal(migrate(), ["CREATE Member", "CREATE Book"])
    equal(migrate(), [])
    members, books = add_members(), add_books()
    search_members(members)
    search_books(books)
    replace_indexes()
    search_members(members)
    search_books(books)
    change_members()
    change_books()
    read_pages()


if __name__ == "__main__":
    main()
