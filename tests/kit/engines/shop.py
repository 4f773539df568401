"""Orders made from the seed, and what the jobs of Spark and Flink have to find in them."""

import collections

CUSTOMERS = [
    "Ana Sousa",
    "Björn Åkesson",
    "Chloé Dubois",
    "Dmitri Орлов",
    "Élodie Petit",
    "Farah Haddad",
    "Grzegorz Wiśniewski",
    "Hana 鈴木",
    "Ines O'Neill",
    "Jürgen Groß",
    "Kwame Mensah",
    'Liam "Lee" Byrne',
    "Mina 김",
    "Nuno Gonçalves",
    "Oya Yıldız",
    "Priya Nair",
]
CITIES = ["Lisboa", "Malmö", "Łódź", "Zürich", "Kraków", "São Paulo", "İzmir", "Accra"]
ITEMS = ["tea, green", "coffee\tbeans", "cacao", "bread", "olives", "rice 5 kg", "señorita bananas", "water"]
DAY, HOUR = 1_767_571_200_000, 3_600_000  # 2026-01-05T00:00Z, in ms


def orders(random, n):
    """n orders over some hours of a day, none more than 20 s behind an earlier one."""
    at = DAY
    for i in range(n):
        at += random.randrange(1, 1000)
        yield {
            "order": i,
            "customer": random.choice(CUSTOMERS),
            "city": random.choice(CITIES),
            "item": random.choice(ITEMS),
            "cents": int(random.paretovariate(1.3) * 250),
            "at": at - random.randrange(20_000),
        }


def turnover(orders, window):
    """[(city, start of the window, orders, cents)], sorted."""
    sums = collections.defaultdict(lambda: [0, 0])
    for o in orders:
        s = sums[o["city"], o["at"] // window * window]
        s[0] += 1
        s[1] += o["cents"]
    return sorted((*k, *s) for k, s in sums.items())
